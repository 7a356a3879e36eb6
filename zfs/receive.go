package zfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"syscall"
	"time"
)

// copyGrace is how long Receive waits for the goroutine that copies the stream, after zfs receive has
// exited.
const copyGrace = time.Second

// lastWrites is the time, in multiples of Config.Deadline, that zfs receive may take to finish after
// the end of its stream.
const lastWrites = 5

// receivePatience is the default of Config.ReceivePatience. It equals the sender's default stall
// timeout.
const receivePatience = 10 * time.Minute

// Receive reads one stream to its end. It checks the first record before zfs sees it, and returns
// ErrStreamRefused for properties, clones, and an unexpected volume or snapshot. The rest is copied
// with io.Copy into a pipe of 1 MiB. A reader with WriteTo may splice into the Inlet that it is
// given, and a Filer of a pipe is spliced from.
//
// A zfs receive that takes no data for Config.ReceivePatience is ended with ErrStalled. The caller
// must detect a stalled source. Receive mounts nothing, and ignores a failed mount.
//
// When ctx ends, Receive ends zfs receive and waits for it. A resumable receive keeps the data that
// have arrived. After a failure, a Read of stream may stay blocked until the caller closes the stream.
func (h *Host) Receive(ctx context.Context, req ReceiveRequest, stream io.Reader) (err error) {
	defer h.cfg.Meter.Time(&ctx, "receive", &err)()
	if _, _, err := h.allowSnapshot(ctx, "receive", req.Target); err != nil {
		return err
	}
	head := make([]byte, StreamHeadSize)
	n, err := io.ReadFull(stream, head)
	if err != nil {
		text := fmt.Sprintf("%d bytes arrived: %v", n, err)
		return &Error{Op: "receive", Object: req.Target, Class: ErrStreamTruncated, Text: text}
	}
	header, err := ParseStreamHeader(head)
	if err != nil {
		return &Error{Op: "receive", Object: req.Target, Class: ErrStreamCorrupt, Text: err.Error()}
	}
	if err := header.checkAllowed(req.Expect, req.Raw, req.Volumes); err != nil {
		return &Error{Op: "receive", Object: req.Target, Class: ErrStreamRefused, Text: err.Error(), Next: "look at the sending host: tarn does not send such streams"}
	}
	if err := h.precheck(ctx, req, header); err != nil {
		return err
	}
	inv, err := h.receiveInvocation(req, header)
	if err != nil {
		return err
	}
	watch := newBlockWatch(req, header, head)
	if h.isFuse() { // it takes each block size, as a raw receiver does
		stream, watch = newGuard(head, stream), nil
	}
	return h.blameReservations(ctx, h.finishReceive(ctx, req, header, h.feed(ctx, inv, head, stream, watch)))
}

func (h *Host) receiveInvocation(req ReceiveRequest, header StreamHeader) (invocation, error) {
	args := []string{"receive", "-u"}
	if req.Resumable && h.resumable(poolOf(req.Target)) {
		args = append(args, "-s")
	}
	if header.FromGUID == 0 {
		props := maps.Clone(withNoauto(req.Properties))
		if header.Volume {
			props[PropVolMode], props[PropReadOnly] = "none", "on"
		}
		options, err := h.options("receive", req.Target, props)
		if err != nil {
			return invocation{}, err
		}
		for _, o := range options {
			if h.build.receiveOptions {
				args = append(args, "-o", o)
			}
		}
	}
	return invocation{op: "receive", object: req.Target, args: append(args, req.Target)}, nil
}

// precheck verifies the target of an incremental stream on zfs-fuse. If the target is missing,
// zfs-fuse would apply the increment to any dataset of the pool that has its base. Its errors also do
// not distinguish an existing snapshot name from a forked history.
func (h *Host) precheck(ctx context.Context, req ReceiveRequest, header StreamHeader) error {
	if h.build.receiveOptions || header.FromGUID == 0 {
		return nil
	}
	list := req.Have
	if list == nil {
		var err error
		if list, err = h.Versions(ctx, datasetOf(req.Target)); err != nil {
			return err
		}
	}
	for _, v := range list {
		if v.FullName() == req.Target {
			return &Error{Op: "receive", Object: req.Target, Class: ErrExists}
		}
	}
	if newest, ok := newestSnapshot(list); !ok || newest.GUID != header.FromGUID {
		return &Error{Op: "receive", Object: req.Target, Class: ErrDiverged, Text: fmt.Sprintf("it is %v, the stream's base %v", newest.GUID, header.FromGUID)}
	}
	return nil
}

// feed runs zfs receive and copies head and the rest of the stream into it. If reading the stream
// failed, it returns that error rather than the less informative one of zfs.
func (h *Host) feed(ctx context.Context, inv invocation, head []byte, stream io.Reader, watch *blockWatch) error {
	if err := h.stuck.check(inv); err != nil {
		return err
	}
	cmd, err := h.command(inv)
	if err != nil {
		return err
	}
	give, err := h.receives.take(ctx) // only now that data have arrived, so the sender already has its slot
	if err != nil {
		return &Error{Op: "receive", Object: inv.object, Class: err}
	}
	defer give()
	defer h.receiving.begin()()
	w, r, err := newInlet()
	if err != nil {
		return inv.refuse(ErrUnclassified, err.Error())
	}
	w.watch = watch
	out, errs := &tail{limit: stderrLimit}, &tail{limit: stderrLimit}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = r, out, errs
	began := time.Now()
	p, err := h.begin(inv, cmd)
	_ = r.Close() // the child has its own copy
	if err != nil {
		_ = w.Close()
		return h.explain(ctx, inv, began, err, "")
	}
	copied, fed := make(chan error, 1), make(chan struct{})
	go func() {
		copied <- errors.Join(pump(w, head, stream), w.Close())
		close(fed)
	}()
	err = h.awaitReceive(ctx, p, w, fed)
	broken := copyError(copied)
	failed := err != nil && !errors.Is(err, ErrHung) && !errors.Is(err, ErrStalled)
	if failed && h.isFuse() && errs.String() == "" && h.arrivesAnyway(ctx, inv.object, w, fed) {
		err = nil
	} else if failed {
		err = h.explain(ctx, inv, began, err, errs.String())
		if broken != nil && ctx.Err() == nil {
			err = brokenStream(inv, broken)
		}
	}
	h.note(inv, began, err)
	return err
}

// brokenStream classifies the error that has kept a stream from reaching zfs receive.
func brokenStream(inv invocation, err error) error {
	switch {
	case errors.Is(err, errNotLearned):
		return err
	case errors.Is(err, errRecord):
		return inv.refuse(ErrStreamCorrupt, err.Error())
	}
	return inv.refuse(ErrStreamTruncated, err.Error())
}

// awaitReceive waits for zfs receive to exit. There is no timeout while it keeps reading; it is killed
// if it stalls, takes too long after the end of the stream, or ctx ends. Even a killed receive may
// first have to finish a transaction group.
func (h *Host) awaitReceive(ctx context.Context, p *process, w *inlet, fed <-chan struct{}) error {
	stuck := h.finishTimeout(p, fed)
	select {
	case <-p.done:
	case n := <-w.watchStall(h.stall, p.done):
		_ = w.Close()
		p.kill()
		if !h.stuck.leave(p, h.deadline) {
			return h.hungError(p.inv, p.began)
		}
		if p.err != nil {
			return h.stalledError(p.inv, n)
		}
	case <-stuck:
		p.kill()
		if !h.stuck.leave(p, killGrace) || p.err != nil {
			return h.hungError(p.inv, p.began)
		}
	case <-ctx.Done():
		_ = w.Close()
		if !h.interruptReceive(p) {
			return h.hungError(p.inv, p.began)
		}
		if p.err != nil {
			return ctx.Err()
		}
	}
	return p.err
}

// interruptReceive ends a zfs receive whose pipe is closed, and reports whether it has exited.
//
// On zfs-fuse it lets the command end by itself, because the daemon reads the pipe and would go on
// without it. A snapshot could then arrive after Receive has returned, and the daemon crashes if the
// dataset is renamed or mounted at that moment (zfs_resume_fs fails, and zfs_sync uses a null pointer).
func (h *Host) interruptReceive(p *process) (ended bool) {
	patience := h.deadline
	if h.isFuse() {
		select {
		case <-p.done:
		case <-time.After(patience):
		}
		patience = killGrace
	}
	p.kill()
	return h.stuck.leave(p, patience)
}

// finishTimeout returns a channel that fires if zfs receive is still running too long after it got the
// whole stream. The timeout is generous, so that a disk that pauses for half a minute does not trigger
// it. It is shorter on zfs-fuse, which sometimes hangs forever.
func (h *Host) finishTimeout(p *process, fed <-chan struct{}) <-chan time.Time {
	patience := lastWrites * h.deadline
	if h.isFuse() {
		patience = h.deadline
	}
	stuck := make(chan time.Time, 1)
	go func() {
		select {
		case <-p.done:
			return
		case <-fed:
		}
		select {
		case <-p.done:
		case now := <-time.After(patience):
			stuck <- now
		}
	}()
	return stuck
}

// stalledError returns the error for a receive that was killed with n unread bytes in its pipe.
func (h *Host) stalledError(inv invocation, n int64) error {
	pool := poolOf(inv.object)
	e := inv.refuse(ErrStalled, fmt.Sprintf("it took none of the %d bytes that waited for it in %v, and was ended; what it had taken before stays where the pool can keep it", n, h.stall))
	e.Next = fmt.Sprintf("zpool status %s and zpool iostat %s 5: is a disk slow, or does the pool delete very much? A pool that is only slow needs a longer stream.receive_timeout here, and as long a stream.stall_timeout at the source", pool, pool)
	return e
}

// pump writes head and the rest of the stream into the pipe, with splice(2) where possible.
func pump(w *inlet, head []byte, stream io.Reader) error {
	if _, err := w.Write(head); err != nil {
		return err
	}
	f, ok := stream.(Filer)
	if !ok {
		_, err := io.Copy(w, stream)
		return err
	}
	for {
		if _, err := w.Take(f.File(), pipeSize, func() {}); err != nil {
			return Ignore(err, io.EOF)
		}
	}
}

// copyError returns the error that kept the stream from being read to its end. It returns nil if the
// copy only failed because zfs stopped reading.
func copyError(copied <-chan error) error {
	select {
	case err := <-copied:
		if errors.Is(err, syscall.EPIPE) || errors.Is(err, os.ErrClosed) {
			return nil
		}
		return err
	case <-time.After(copyGrace):
		return nil
	}
}

// finishReceive post-processes the result err of zfs receive. After a success it applies the steps
// that zfs-fuse needs. After a failure it inspects the dataset to refine the error class.
func (h *Host) finishReceive(ctx context.Context, req ReceiveRequest, header StreamHeader, err error) error {
	dataset := datasetOf(req.Target)
	switch {
	case err == nil:
		ctx = context.WithoutCancel(ctx) // the snapshot has arrived, also if ctx ended meanwhile
		if header.FromGUID == 0 && !h.build.receiveOptions {
			return h.Set(ctx, dataset, withNoauto(req.Properties))
		}
		return h.showReceived(ctx, dataset)
	case errors.Is(err, ErrNotMounted): // only the mount failed
		if _, getErr := h.run(ctx, "get", req.Target, "get", "-H", "-o", "value", "guid", req.Target); getErr == nil {
			return nil
		}
	case errors.Is(err, ErrNotExist):
		return h.poolOrDataset(ctx, req.Target, err)
	case errors.Is(err, ErrExists):
		if d, getErr := h.Dataset(ctx, dataset); getErr == nil && d.ResumeToken != "" {
			return &Error{Op: "receive", Object: req.Target, Class: ErrResumable}
		}
	case errors.Is(err, ErrModified) && header.FromGUID == 0: // a concurrent receive has just created the dataset
		return &Error{Op: "receive", Object: req.Target, Class: ErrExists}
	case errors.Is(err, ErrModified):
		if list, listErr := h.Versions(ctx, dataset); listErr == nil {
			if newest, ok := newestSnapshot(list); ok && newest.GUID != header.FromGUID {
				return &Error{Op: "receive", Object: req.Target, Class: ErrDiverged, Text: fmt.Sprintf("it is %v, the stream's base %v", newest.GUID, header.FromGUID)}
			}
		}
	}
	return err
}

// AbortReceive discards the state of an interrupted receive, or returns ErrNotResumable if there is
// none. For an interrupted full stream, that also removes the dataset.
func (h *Host) AbortReceive(ctx context.Context, dataset string) (err error) {
	defer h.cfg.Meter.Time(&ctx, "abort_receive", &err)()
	if err := h.allow(ctx, "receive", dataset); err != nil {
		return err
	}
	if !h.build.resume {
		return &Error{Op: "receive", Object: dataset, Class: ErrNotResumable, Text: "this version keeps none"}
	}
	_, err = h.run(ctx, "receive", dataset, "receive", "-A", dataset)
	return err
}
