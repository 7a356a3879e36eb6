package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// Snapshot takes all the named snapshots in one commit, or none. Each file is consistent in itself,
// but files that are written meanwhile may be from different moments. The snapshot of an unmounted
// dataset is exact.
func (h *Host) Snapshot(ctx context.Context, names ...string) (err error) {
	defer h.meter.Time(&ctx, "snapshot", &err)()
	if len(names) == 0 {
		return nil
	}
	return h.onPool(ctx, "snapshot", names[0], func(p *pool) error {
		datasets := make([]string, len(names))
		wanted := map[string]string{} // dataset -> name of its snapshot
		for i, full := range names {
			ds, snap, err := zfs.ValidateSnapshot(full)
			if err != nil {
				return err
			}
			if wanted[ds] != "" {
				return fmt.Errorf("%w: two snapshots of %s in one call", zfs.ErrInvalid, ds)
			}
			if !p.contains(ds) {
				return fmt.Errorf("%w: %s is in another pool than %s", zfs.ErrInvalid, full, names[0])
			}
			datasets[i], wanted[ds] = ds, snap
		}
		list, unlock, err := p.lock(ctx, named(datasets...))
		defer unlock()
		if err != nil {
			return err
		}
		return p.takeSnapshots(ctx, list, wanted)
	})
}

func (p *pool) takeSnapshots(ctx context.Context, list []*datasetRec, wanted map[string]string) error {
	batch := p.store.NewBatch()
	found := make([]*walked, len(list))
	for i, ds := range list {
		err := p.view(func(m meta) error { return m.canSnapshot(ds, wanted[ds.Name]) }) // fail before the expensive walk
		if err == nil {
			found[i], err = p.walkToStore(ctx, ds, batch)
		}
		if err != nil {
			return errors.Join(err, batch.Close())
		}
	}
	p.step("snapshot walked")
	err := p.commit(batch, func(m meta) error {
		for i, ds := range list {
			if err := m.recordSnapshot(ds, wanted[ds.Name], found[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	p.step("snapshot committed")
	for i, ds := range list {
		p.tracker.remember(ds.GUID, found[i].root, 0)
	}
	p.sweep()
	return nil
}

func (m meta) canSnapshot(ds *datasetRec, name string) error {
	if ds.Inconsistent {
		return fmt.Errorf("%w: %s is not completely received", zfs.ErrBusy, ds.Name)
	}
	return m.nameIsFree(ds, name)
}

func (m meta) nameIsFree(ds *datasetRec, snap string) error {
	_, err := m.snapshot(ds, snap)
	if errors.Is(err, zfs.ErrNotExist) {
		return nil
	}
	return cmp.Or(err, fmt.Errorf("%w: %s@%s", zfs.ErrExists, ds.Name, snap))
}

// walkToStore walks the live files and adds their content to batch. For a clone whose files have not
// been created yet, it returns the known tree without a walk.
func (p *pool) walkToStore(ctx context.Context, ds *datasetRec, batch *store.Batch) (*walked, error) {
	if err := p.applyUnlessLazy(ctx, ds); err != nil {
		return nil, err
	}
	if ds.Pending {
		return &walked{root: ds.Want}, nil
	}
	return p.walk(ctx, ds, batch, true)
}

// applyUnlessLazy calls applyPending, unless the pending change has not started and can stay deferred,
// as for a clone that was never mounted.
func (p *pool) applyUnlessLazy(ctx context.Context, ds *datasetRec) error {
	if ds.Pending && !ds.Started {
		return nil
	}
	return p.applyPending(ctx, ds)
}

func (m meta) recordSnapshot(ds *datasetRec, name string, live *walked) error {
	s := &snapRec{Name: name, GUID: newGUID(), Creation: time.Now().Unix(), Root: live.root, Dataset: ds.GUID}
	if err := m.addSnapshot(ds, s); err != nil {
		return err
	}
	if ds.Pending {
		return nil // the live files have not been updated, so At must not change
	}
	return errors.Join(m.setAt(ds, live.root), live.index.write(m.tx, ds.GUID))
}

// addSnapshot records s as the newest snapshot of its dataset, or returns ErrQuota if it exceeds a
// quota.
func (m meta) addSnapshot(ds *datasetRec, s *snapRec) error {
	if err := m.nameIsFree(ds, s.Name); err != nil {
		return err
	}
	if err := store.Ref(m.tx, s.Root, store.Full); err != nil {
		return err
	}
	base, err := m.base(ds)
	if err != nil {
		return err
	}
	if err := m.sizeSnapshot(s, base.Root); err != nil {
		return err
	}
	room, err := m.quotaRoom(ds)
	if err != nil {
		return err
	}
	if s.Written > room {
		return fmt.Errorf("%w: %s needs %d bytes, the quota leaves %d", zfs.ErrQuota, ds.Name, s.Written, max(room, 0))
	}
	if limit := parseQuota(ds.Props[zfs.PropRefQuota]); limit > 0 && s.Referenced > limit {
		return fmt.Errorf("%w: %s refers to %d bytes, the refquota is %d", zfs.ErrQuota, ds.Name, s.Referenced, limit)
	}
	if s.TXG, err = m.nextTXG(); err != nil {
		return err
	}
	return m.putSnapshot(s)
}

// sizeSnapshot sets a snapshot's Referenced and Written, relative to the tree base. It also checks the
// lengths of the chunks, since the tree may come from a stream.
func (m meta) sizeSnapshot(s *snapRec, base tree.Hash) error {
	object := func(h tree.Hash) ([]byte, error) { return store.ObjectIn(m.tx, h) }
	top, err := tree.Root(s.Root, object)
	if err != nil {
		return err
	}
	s.Referenced = top.Bytes
	d := newDiffer(object, object)
	d.check = func(h tree.Hash, length int) error {
		if n := store.ChunkLen(m.tx, h); n != length {
			return fmt.Errorf("%w: chunk %s of %d bytes in the place of %d", zfs.ErrStreamCorrupt, h, n, length)
		}
		return nil
	}
	_, s.Written, err = d.measure(base, s.Root)
	return err
}

// RenameSnapshot gives a snapshot another name; its GUID stays.
func (h *Host) RenameSnapshot(ctx context.Context, dataset, from, to string) error {
	return h.change(ctx, "rename", dataset, func(m meta, ds *datasetRec) error {
		if _, _, err := zfs.ValidateSnapshot(dataset + "@" + to); err != nil {
			return err
		}
		s, err := m.snapshot(ds, from)
		if err != nil {
			return err
		}
		if err := m.nameIsFree(ds, to); err != nil {
			return err
		}
		s.Name = to
		return m.putSnapshot(s)
	})
}

// DestroySnapshots destroys snapshots of one filesystem, all or none. Names that do not exist are
// skipped, provided that at least one exists.
func (h *Host) DestroySnapshots(ctx context.Context, dataset string, names ...string) (err error) {
	defer h.meter.Time(&ctx, "destroy_snapshots", &err)()
	return h.withLock(ctx, "destroy", dataset, func(p *pool, ds *datasetRec) error {
		err := p.update(func(m meta) error {
			var missing error
			destroyed := false
			for _, n := range names {
				err := m.destroySnapshot(ds, n)
				if errors.Is(err, zfs.ErrNotExist) {
					missing = err
				} else if err != nil {
					return err
				}
				destroyed = destroyed || err == nil
			}
			if destroyed {
				return nil
			}
			return missing
		})
		if err == nil {
			p.step("snapshots destroyed")
			p.sweep()
		}
		return err
	})
}

func (m meta) destroySnapshot(ds *datasetRec, name string) error {
	s, err := m.snapshot(ds, name)
	if err != nil {
		return err
	}
	if err := m.removable(ds, s); err != nil {
		return err
	}
	if err := errors.Join(m.deleteSnapshot(s), m.resizeNext(ds, s)); err != nil {
		return err
	}
	return store.Unref(m.tx, s.Root, store.Full)
}

func (m meta) removable(ds *datasetRec, s *snapRec) error {
	full := ds.Name + "@" + s.Name
	if len(s.Holds) > 0 {
		return fmt.Errorf("%w: %s by %d tags", zfs.ErrHeld, full, len(s.Holds))
	}
	if m.p.uses.add(s.TXG, 0) > 0 {
		return fmt.Errorf("%w: %s is being sent", zfs.ErrBusy, full)
	}
	if clone, err := m.cloneOf(s); err != nil {
		return err
	} else if clone != "" {
		return fmt.Errorf("%w: %s is the origin of %s", zfs.ErrHasClones, full, clone)
	}
	if newest, err := m.newest(ds.GUID); err != nil || newest.GUID != s.GUID {
		return err
	}
	return m.p.notReceiving(ds) // the newest snapshot is the base of any running receive
}

// resizeNext recomputes the size of a destroyed snapshot's successor, relative to its new predecessor.
func (m meta) resizeNext(ds *datasetRec, gone *snapRec) error {
	list, err := m.snapshots(ds.GUID)
	if err != nil {
		return err
	}
	var base tree.Hash
	if ds.Origin != 0 {
		o, err := m.origin(ds.Origin)
		if err != nil {
			return err
		}
		base = o.Root
	}
	for _, s := range list {
		if s.TXG < gone.TXG {
			base = s.Root
			continue
		}
		return errors.Join(m.sizeSnapshot(s, base), m.putSnapshot(s))
	}
	return nil
}

// Reclaimable returns the bytes that destroying exactly these snapshots of one filesystem would free,
// ignoring holds and clones. It changes nothing.
func (h *Host) Reclaimable(ctx context.Context, dataset string, names ...string) (_ int64, err error) {
	defer h.meter.Time(&ctx, "reclaimable", &err)()
	var freed int64
	tried := false
	err = h.change(ctx, "destroy", dataset, func(m meta, ds *datasetRec) error {
		before := store.Unused(m.tx)
		for _, n := range names {
			s, err := m.snapshot(ds, n)
			if err != nil {
				return err
			}
			if err := store.Unref(m.tx, s.Root, store.Full); err != nil {
				return err
			}
		}
		freed, tried = store.Unused(m.tx)-before, true
		return errors.New("only tried") // roll the transaction back
	})
	if tried {
		return freed, nil
	}
	return 0, err
}
