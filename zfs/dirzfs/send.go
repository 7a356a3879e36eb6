package dirzfs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
	"tarn/zfs/dirzfs/internal/wire"
)

// plan is a SendRequest resolved to GUIDs and trees.
type plan struct {
	p    *pool
	head streamHead
	txg  uint64 // of the snapshot sent
}

// plan resolves the snapshots of a request. The snapshot to send cannot be destroyed until release is
// called.
func (h *Host) plan(ctx context.Context, req zfs.SendRequest) (pl *plan, release func(), err error) {
	var token *streamHead
	if req.ResumeToken != "" {
		t, err := parseToken(req.ResumeToken)
		if err == nil && (req.To != "" || req.From != "") {
			err = fmt.Errorf("%w: a resume token comes alone", zfs.ErrInvalid)
		}
		if err != nil {
			return nil, nil, fail("send", req.Dataset, err)
		}
		token, req = &t.Head, zfs.SendRequest{Dataset: t.Head.Dataset}
	}
	err = h.withLock(ctx, "send", req.Dataset, func(p *pool, ds *datasetRec) error {
		pl = &plan{p: p}
		if err := p.view(func(m meta) error { return pl.find(m, ds, req, token) }); err != nil {
			return err
		}
		p.uses.add(pl.txg, 1)
		return nil
	})
	if token != nil && (errors.Is(err, zfs.ErrNotExist) || errors.Is(err, zfs.ErrBaseMissing)) {
		err = fail("send", req.Dataset, fmt.Errorf("%w: %v", zfs.ErrTokenInvalid, err)) //nolint:errorlint // the inner class must not show
	}
	return pl, func() { pl.p.uses.add(pl.txg, -1) }, err
}

// find looks up the target and the base: by name for a new request, and by GUID for a token, since
// they may have been renamed.
func (pl *plan) find(m meta, ds *datasetRec, req zfs.SendRequest, token *streamHead) error {
	snaps, err := m.snapshots(ds.GUID)
	if err != nil {
		return err
	}
	var to *snapRec
	for _, s := range snaps {
		if token == nil && s.Name == req.To || token != nil && s.GUID == token.To && s.Root == token.ToRoot {
			to = s
		}
	}
	if to == nil {
		return fmt.Errorf("%w: the snapshot to send, %q of %s", zfs.ErrNotExist, req.To, ds.Name)
	}
	pl.txg = to.TXG
	pl.head = streamHead{Dataset: ds.Name, Snapshot: to.Name, To: to.GUID, ToRoot: to.Root, Creation: to.Creation}
	if token != nil {
		pl.head.Skip = token.Skip
	}
	if req.From == "" && (token == nil || token.From == 0) {
		return nil
	}
	bases, err := m.bases(ds, snaps)
	for name, b := range bases {
		if b.TXG < to.TXG && (name == req.From || token != nil && b.GUID == token.From && b.Root == token.FromRoot) {
			pl.head.From, pl.head.FromRoot = b.GUID, b.Root
			return nil
		}
	}
	if err == nil && token == nil && !strings.HasPrefix(req.From, "@") && !strings.HasPrefix(req.From, "#") {
		return fmt.Errorf("%w: incremental source %q must be @name or #name", zfs.ErrInvalid, req.From)
	}
	return cmp.Or(err, fmt.Errorf("%w: %s has no %q before @%s", zfs.ErrBaseMissing, ds.Name, req.From, to.Name))
}

// bases returns the possible incremental sources, keyed by "@name" or "#name": the dataset's snapshots
// and bookmarks, and the origin of a clone.
func (m meta) bases(ds *datasetRec, snaps []*snapRec) (map[string]markRec, error) {
	all := map[string]markRec{}
	if ds.Origin != 0 {
		o, err := m.origin(ds.Origin)
		if err != nil {
			return nil, err
		}
		snaps = append(snaps, o)
	}
	for _, s := range snaps {
		if _, ok := all["@"+s.Name]; !ok {
			all["@"+s.Name] = markRec{GUID: s.GUID, TXG: s.TXG, Root: s.Root}
		}
	}
	marks, err := m.bookmarks(ds.GUID)
	for _, b := range marks {
		all["#"+b.Name] = *b
	}
	return all, err
}

// Estimate returns the size of the stream in bytes, without its head and end records.
func (h *Host) Estimate(ctx context.Context, req zfs.SendRequest) (int64, error) {
	pl, release, err := h.plan(ctx, req)
	if err != nil {
		return 0, err
	}
	defer release()
	items, bytes, err := newDiffer(pl.p.store.Object, pl.p.store.Object).measure(pl.head.FromRoot, pl.head.ToRoot)
	if pl.head.Skip > 0 && items > 0 { // estimate the remainder, assuming items of equal size
		left := max(items-pl.head.Skip, 0)
		bytes, items = int64(float64(bytes)*float64(left)/float64(items)), left
	}
	return bytes + items*wire.Overhead, fail("send", req.Dataset, err)
}

// sender is a running send. A goroutine produces its frames slightly ahead of Read.
type sender struct {
	end    func()
	frames chan []byte // closed at the end
	rest   []byte      // unread part of the current frame
	err    error       // error that ended the stream early; set before frames is closed
}

// Send starts a stream. The snapshot cannot be destroyed until it is closed.
func (h *Host) Send(ctx context.Context, req zfs.SendRequest) (_ zfs.Stream, err error) {
	defer h.meter.Time(&ctx, "send", &err)()
	pl, release, err := h.plan(ctx, req)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(pl.p.closing, cancel)
	s := &sender{frames: make(chan []byte, 16), end: sync.OnceFunc(func() { stop(); cancel(); release() })}
	pl.p.ops.Go(func() {
		defer close(s.frames)
		s.err = fail("send", pl.head.Dataset+"@"+pl.head.Snapshot, pl.write(func(frame []byte) error {
			select {
			case s.frames <- frame:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}))
	})
	return s, nil
}

// write calls out with each frame of the stream, in order.
func (pl *plan) write(out func([]byte) error) error {
	var framer wire.Framer
	if err := out(framer.Start()); err != nil {
		return err
	}
	frame := func(t wire.Type, length int, fill func(payload []byte) error) error {
		buf := make([]byte, length+wire.Overhead)
		if err := fill(buf[wire.HeaderSize : wire.HeaderSize+length]); err != nil {
			return err
		}
		framer.Seal(t, buf)
		return out(buf)
	}
	writeFrame := func(t wire.Type, payload []byte) error {
		return frame(t, len(payload), func(to []byte) error { copy(to, payload); return nil })
	}
	head, err := json.Marshal(pl.head)
	if err != nil {
		return fmt.Errorf("encode stream: %w", err)
	}
	if err := writeFrame(wire.Head, head); err != nil {
		return err
	}
	d := newDiffer(pl.p.store.Object, pl.p.store.Object)
	var items int64
	d.chunk = func(h tree.Hash, length int) error {
		if items++; items <= pl.head.Skip {
			return nil
		}
		return frame(wire.Chunk, length, func(to []byte) error {
			data, err := pl.p.store.Chunk(h, to)
			if err == nil && len(data) != length {
				err = fmt.Errorf("%w: chunk %s has %d bytes", zfs.ErrPoolUnavailable, h, len(data))
			}
			return err
		})
	}
	d.object = func(_ tree.Hash, payload []byte) error {
		if items++; items <= pl.head.Skip {
			return nil
		}
		return writeFrame(wire.Object, payload)
	}
	if err := d.emit(pl.head.FromRoot, pl.head.ToRoot); err != nil {
		return err
	}
	end, err := json.Marshal(streamEnd{Items: items})
	return cmp.Or(err, writeFrame(wire.End, end))
}

// Read returns the bytes that are ready. It blocks only if there are none.
func (s *sender) Read(b []byte) (n int, err error) {
	for n < len(b) {
		if len(s.rest) == 0 {
			if n > 0 && len(s.frames) == 0 {
				break
			}
			frame, more := <-s.frames
			if !more {
				break
			}
			s.rest = frame
		}
		k := copy(b[n:], s.rest)
		s.rest, n = s.rest[k:], n+k
	}
	if n == 0 && len(b) > 0 {
		return 0, cmp.Or(s.err, io.EOF)
	}
	return n, nil
}

// Close ends the stream and returns the sender's error. Closing before the end is not an error.
func (s *sender) Close() error {
	s.end()
	for range s.frames { // discard the buffered frames
	}
	s.rest = nil
	if errors.Is(s.err, context.Canceled) {
		return nil
	}
	return s.err
}
