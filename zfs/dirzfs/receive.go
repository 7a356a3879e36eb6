package dirzfs

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
	"tarn/zfs/dirzfs/internal/wire"
)

// receiveWindow is how many bytes a receive accepts before it makes them durable, and so the most that
// a crash can lose.
const receiveWindow = 64 << 20

// Receive reads one stream to its end. If it returns nil, the snapshot is durable, and a mounted
// filesystem shows its files. Cancellation of ctx is noticed only between records; close the stream to
// interrupt a read.
func (h *Host) Receive(ctx context.Context, req zfs.ReceiveRequest, stream io.Reader) (err error) {
	defer h.meter.Time(&ctx, "receive", &err)()
	return h.onPool(ctx, "receive", req.Target, func(p *pool) error {
		p.ops.Add(1)
		defer p.ops.Done()
		return p.receive(ctx, req, stream)
	})
}

// receiver is a running receive.
type receiver struct {
	p    *pool
	ds   *datasetRec
	req  zfs.ReceiveRequest
	wire *wire.Reader

	durable partialRec   // progress as of the last commit
	batch   *store.Batch // data received since that commit
	items   int64        // total received so far
	bytes   int64
	ended   bool  // the end record arrived, so only the commit can still fail
	total   int64 // number of items according to the end record
}

func (p *pool) receive(ctx context.Context, req zfs.ReceiveRequest, stream io.Reader) error {
	_, snap, err := zfs.ValidateSnapshot(req.Target)
	if err != nil {
		return err
	}
	r := &receiver{p: p, req: req, durable: partialRec{Snap: snap}, batch: p.store.NewBatch()}
	r.wire = wire.NewReader(bufio.NewReaderSize(stream, 64<<10), tree.MaxPayload)
	if err := r.readHead(); err != nil {
		return err
	}
	release, err := r.begin(ctx)
	if err != nil {
		return err
	}
	defer release()
	p.step("receive begun")
	if err = r.readBody(ctx); err == nil {
		err = r.commit(ctx)
	}
	if err != nil {
		return errors.Join(err, r.cleanUpFailed(err))
	}
	p.sweep()
	return nil
}

func (r *receiver) readHead() error {
	if err := r.wire.Start(); err != nil {
		return err
	}
	_, payload, err := r.wire.Next(func(n int) []byte { return make([]byte, n) })
	if err != nil {
		return err
	}
	if err := cmp.Or(json.Unmarshal(payload, &r.durable.Head), r.durable.Head.validate()); err != nil {
		return fmt.Errorf("%w: head: %v", zfs.ErrStreamCorrupt, err) //nolint:errorlint // the inner class must not show
	}
	return nil
}

// begin checks that the stream matches its target, and reserves the target against other receives. For
// a full stream it creates the dataset, which stays Inconsistent until the stream ends.
func (r *receiver) begin(ctx context.Context) (release func(), err error) {
	name, _, _ := strings.Cut(r.req.Target, "@")
	props, err := r.p.checkProperties(name, r.req.Properties)
	if err != nil {
		return nil, err
	}
	if r.durable.Head.From == 0 && r.durable.Head.Skip == 0 {
		var made *datasetRec
		if err := r.p.update(func(m meta) (err error) { made, err = m.newTarget(name, props); return err }); err != nil {
			return nil, err
		}
		defer func() {
			if err != nil {
				err = errors.Join(err, r.p.discardReceive(made))
			}
		}()
	}
	list, unlock, err := r.p.lock(ctx, named(name))
	defer unlock()
	if err != nil {
		return nil, err
	}
	r.ds = list[0]
	id := uint64(r.ds.GUID)
	if r.p.uses.add(id, 1) > 1 {
		r.p.uses.add(id, -1)
		return nil, fmt.Errorf("%w: another receive into %s is running", zfs.ErrBusy, name)
	}
	release = func() { r.p.uses.add(id, -1) }
	if err := r.check(ctx); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

func (m meta) newTarget(name string, props map[string]string) (*datasetRec, error) {
	if old, err := m.dataset(name); err == nil {
		if part, err := m.partial(old.GUID); err != nil || part != nil {
			return nil, cmp.Or(err, fmt.Errorf("%w: %s", zfs.ErrResumable, name))
		}
	}
	ds, err := m.newDataset(name, props)
	if err != nil {
		return nil, err
	}
	ds.Inconsistent = true
	return ds, m.putDataset(ds)
}

// check validates the stream's head against the current state of the target.
func (r *receiver) check(ctx context.Context) error {
	err := r.p.view(func(m meta) error {
		old, err := m.partial(r.ds.GUID)
		if err != nil {
			return err
		}
		if err := r.checkContinuation(old); err != nil {
			return err
		}
		return cmp.Or(m.nameIsFree(r.ds, r.durable.Snap), m.checkBase(r.ds, r.durable.Head))
	})
	if err != nil {
		return err
	}
	return r.checkUnmodified(ctx, r.ds)
}

func (r *receiver) checkUnmodified(ctx context.Context, ds *datasetRec) error {
	if r.durable.Head.From == 0 {
		return nil
	}
	written, err := r.p.written(ctx, ds)
	if err == nil && written > 0 {
		err = fmt.Errorf("%w: %d bytes of %s", zfs.ErrModified, written, ds.Name)
	}
	return err
}

func (r *receiver) checkContinuation(old *partialRec) error {
	head := r.durable.Head
	switch {
	case old == nil && head.Skip > 0:
		return fmt.Errorf("%w: the stream continues one that is not here", zfs.ErrTokenInvalid)
	case old == nil:
		return nil
	case head.Skip == 0:
		return fmt.Errorf("%w: %s", zfs.ErrResumable, r.ds.Name)
	}
	want := old.Head
	want.Skip = old.Items
	want.Dataset, want.Snapshot = head.Dataset, head.Snapshot // the source may have been renamed; the GUIDs and roots must match
	if want != head {
		return fmt.Errorf("%w: the stream does not continue what %s has", zfs.ErrTokenInvalid, r.ds.Name)
	}
	r.durable.Head.Skip, r.durable.Items, r.durable.Bytes = 0, old.Items, old.Bytes
	r.items, r.bytes = old.Items, old.Bytes
	return nil
}

func (m meta) checkBase(ds *datasetRec, head streamHead) error {
	list, err := m.snapshots(ds.GUID)
	if err != nil {
		return err
	}
	newest := &snapRec{}
	for _, newest = range list {
		if newest.GUID == head.To {
			return fmt.Errorf("%w: %s@%s is the snapshot of the stream", zfs.ErrExists, ds.Name, newest.Name)
		}
	}
	switch {
	case head.From == 0 && len(list) == 0 && ds.Inconsistent:
		return nil
	case head.From == 0:
		return fmt.Errorf("%w: %s", zfs.ErrExists, ds.Name)
	case newest.GUID != head.From:
		return fmt.Errorf("%w: %s wants %v as its newest snapshot", zfs.ErrDiverged, ds.Name, head.From)
	case newest.Root != head.FromRoot:
		return fmt.Errorf("%w: the content of %v is another one", zfs.ErrStreamCorrupt, head.From)
	}
	return nil
}

// readBody stores the stream's records up to the end record, and commits after each window.
func (r *receiver) readBody(ctx context.Context) error {
	for {
		if err := r.readWindow(ctx); err != nil || r.ended {
			return err
		}
		if err := r.flush(); err != nil {
			return err
		}
	}
}

// readWindow reads records until a window is full or the stream ends. It hashes chunks on other
// goroutines, and waits for them before it returns.
func (r *receiver) readWindow(ctx context.Context) (err error) {
	g := &errgroup.Group{}
	g.SetLimit(runtime.NumCPU() + 1)
	var items, bytes int64
	for bytes < r.p.window && !r.ended && err == nil {
		var n int
		if n, err = r.readRecord(ctx, g); err == nil && !r.ended {
			items, bytes = items+1, bytes+int64(n)
		}
	}
	if failed := g.Wait(); failed != nil { // a chunk was not stored, so discard the whole window
		err = errors.Join(failed, r.batch.Close())
		r.batch = r.p.store.NewBatch()
		return err
	}
	r.items, r.bytes = r.items+items, r.bytes+bytes
	return err
}

func (r *receiver) readRecord(ctx context.Context, g *errgroup.Group) (n int, err error) {
	if err := cmp.Or(ctx.Err(), r.p.closing.Err()); err != nil {
		return 0, fmt.Errorf("%w: %w", zfs.ErrStreamTruncated, err)
	}
	var buf *[]byte
	typ, payload, err := r.wire.Next(func(n int) []byte {
		if n > tree.ChunkSize {
			return make([]byte, n)
		}
		buf = chunkBuffers.Get().(*[]byte)
		return *buf
	})
	if err != nil {
		return 0, err
	}
	switch typ {
	case wire.Chunk:
		g.Go(func() error {
			defer chunkBuffers.Put(buf)
			return r.batch.Chunk(tree.Sum(payload), payload)
		})
	case wire.Object:
		if _, _, err = tree.Children(payload); err == nil { // only checks that it is well formed
			err = r.batch.Object(tree.Sum(payload), append([]byte(nil), payload...))
		}
	case wire.End:
		var end streamEnd
		if err = json.Unmarshal(payload, &end); err == nil {
			r.ended, r.total = true, end.Items
		}
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", zfs.ErrStreamCorrupt, err)
	}
	return len(payload), nil
}

// flush commits the data received so far, and for a resumable receive its progress.
func (r *receiver) flush() error {
	batch, now := r.batch, r.durable
	now.Items, now.Bytes = r.items, r.bytes
	r.batch = r.p.store.NewBatch()
	err := r.p.commit(batch, func(m meta) error {
		if err := batch.Stage(m.tx, uint64(r.ds.GUID)); err != nil || !r.req.Resumable {
			return err // without a partialRec, recovery drops the staged data
		}
		return put(m.tx.Bucket(bucketPartial), idKey(uint64(r.ds.GUID)), now)
	})
	if err == nil {
		r.durable = now
	}
	r.p.step("window committed")
	return missingIsCorrupt(err)
}

// missingIsCorrupt converts store.ErrMissing to zfs.ErrStreamCorrupt, because a stream that refers to
// data that it did not deliver is damaged.
func missingIsCorrupt(err error) error {
	if errors.Is(err, store.ErrMissing) {
		return fmt.Errorf("%w: %w", zfs.ErrStreamCorrupt, err)
	}
	return err
}

// commit creates the snapshot and updates the live files. It first checks that all data have arrived
// and that the target still matches the stream.
func (r *receiver) commit(ctx context.Context) error {
	if r.total != r.items {
		return fmt.Errorf("%w: %d records of %d", zfs.ErrStreamCorrupt, r.items, r.total)
	}
	list, unlock, err := r.p.lock(ctx, named(r.ds.Name))
	defer unlock()
	if err != nil {
		return err
	}
	ds := list[0]
	if err := r.checkUnmodified(ctx, ds); err != nil {
		return err
	}
	lazy := ds.Pending && !ds.Started
	if err := r.p.commit(r.batch, func(m meta) error { return r.record(m, ds) }); err != nil {
		return err
	}
	r.p.step("received")
	if lazy && !r.p.isMounted(ds) {
		return nil
	}
	return r.p.applyPending(ctx, ds)
}

func (r *receiver) record(m meta, ds *datasetRec) error {
	head := r.durable.Head
	if err := m.checkBase(ds, head); err != nil {
		return err
	}
	s := &snapRec{Name: r.durable.Snap, GUID: head.To, Creation: head.Creation, Root: head.ToRoot, Dataset: ds.GUID}
	if err := m.addSnapshot(ds, s); err != nil {
		return missingIsCorrupt(err)
	}
	ds.Inconsistent = false
	return errors.Join(m.setWant(ds, head.ToRoot, false), m.dropPartial(ds.GUID))
}

// cleanUpFailed handles a failed receive. It keeps the received data if the receive can be resumed,
// and otherwise removes them. A complete but inconsistent stream is not kept, because resuming it
// would fail again.
func (r *receiver) cleanUpFailed(cause error) error {
	hopeless := r.ended && (errors.Is(cause, zfs.ErrStreamCorrupt) || errors.Is(cause, zfs.ErrExists))
	keep := r.req.Resumable && !hopeless
	var err error
	if keep && !r.ended && r.items > r.durable.Items {
		err = r.flush()
	}
	err = errors.Join(err, r.batch.Close())
	if keep && r.durable.Items > 0 {
		return err
	}
	return errors.Join(err, r.p.discardReceive(r.ds))
}

// discardReceive drops the state of an interrupted receive. If that was a full stream, it also removes
// the dataset.
func (p *pool) discardReceive(ds *datasetRec) error {
	var gone bool
	err := p.update(func(m meta) error {
		now, err := m.byGUID(ds.GUID)
		if err != nil {
			return err
		}
		if gone = now.Inconsistent; gone {
			return m.deleteDataset(now)
		}
		return m.dropPartial(now.GUID)
	})
	p.sweep()
	if err != nil || !gone {
		return err
	}
	return p.removeHead(ds)
}

// dropPartial deletes the record of an interrupted receive and releases its staged data.
func (m meta) dropPartial(ds zfs.GUID) error {
	return errors.Join(store.DropStage(m.tx, uint64(ds)), m.tx.Bucket(bucketPartial).Delete(idKey(uint64(ds))))
}

// AbortReceive discards the state of an interrupted receive, or returns zfs.ErrNotResumable if there
// is none.
func (h *Host) AbortReceive(ctx context.Context, dataset string) (err error) {
	defer h.meter.Time(&ctx, "abort_receive", &err)()
	return h.withLock(ctx, "receive", dataset, func(p *pool, ds *datasetRec) error {
		if err := p.notReceiving(ds); err != nil {
			return err
		}
		var part *partialRec
		err := p.view(func(m meta) (err error) { part, err = m.partial(ds.GUID); return err })
		if err == nil && part == nil && !ds.Inconsistent {
			err = fmt.Errorf("%w: %s", zfs.ErrNotResumable, ds.Name)
		}
		if err != nil {
			return err
		}
		return p.discardReceive(ds)
	})
}
