package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"tarn/zfs"
)

// Clone creates a filesystem from a snapshot. Its files are written at the first mount; until then it
// takes no space.
func (h *Host) Clone(ctx context.Context, snapshot, name string, props map[string]string) (err error) {
	defer h.meter.Time(&ctx, "clone", &err)()
	return h.onPool(ctx, "clone", snapshot, func(p *pool) error {
		if !p.contains(name) {
			return fmt.Errorf("%w: %q is not in the pool of %s", zfs.ErrInvalid, name, snapshot)
		}
		return p.create(ctx, name, props, func(m meta, clean map[string]string) error {
			_, s, err := m.namedSnapshot(snapshot)
			if err != nil {
				return err
			}
			ds, err := m.newDataset(name, clean)
			if err != nil {
				return err
			}
			ds.Origin = s.TXG
			p.origins.Store(s.TXG, nil)
			return m.setWant(ds, s.Root, false)
		})
	})
}

// Promote makes a clone the owner of the snapshot it came from, of the earlier
// ones and of the bookmarks up to it; the former owner becomes a clone of it.
func (h *Host) Promote(ctx context.Context, name string) (err error) {
	defer h.meter.Time(&ctx, "promote", &err)()
	return h.onPool(ctx, "promote", name, func(p *pool) error {
		list, unlock, err := p.lock(ctx, func(m meta) ([]*datasetRec, error) { return m.withOwner(name) })
		defer unlock()
		if err != nil {
			return err
		}
		return p.update(func(m meta) error { return m.promote(list[0], list[1]) })
	})
}

// withOwner returns the records of a clone and of the dataset that owns its origin snapshot.
func (m meta) withOwner(name string) ([]*datasetRec, error) {
	ds, err := m.dataset(name)
	if err != nil {
		return nil, err
	}
	if ds.Origin == 0 {
		return nil, fmt.Errorf("%w: %s is not a clone", zfs.ErrInvalid, name)
	}
	s, err := m.origin(ds.Origin)
	if err != nil {
		return nil, err
	}
	owner, err := m.byGUID(s.Dataset)
	return []*datasetRec{ds, owner}, err
}

func (m meta) promote(clone, old *datasetRec) error {
	if err := cmp.Or(m.p.notReceiving(old), m.p.notReceiving(clone)); err != nil {
		return err
	}
	list, err := m.snapshots(old.GUID)
	if err != nil {
		return err
	}
	for _, s := range list {
		if s.TXG > clone.Origin {
			break
		}
		if err := m.nameIsFree(clone, s.Name); err != nil {
			return err
		}
		if err := m.deleteSnapshot(s); err != nil {
			return err
		}
		s.Dataset = clone.GUID
		if err := m.putSnapshot(s); err != nil {
			return err
		}
	}
	if err := m.moveBookmarks(old, clone); err != nil {
		return err
	}
	clone.Origin, old.Origin = old.Origin, clone.Origin
	return errors.Join(m.putDataset(clone), m.putDataset(old))
}

// moveBookmarks moves the bookmarks up to the clone's origin from the former owner to the clone.
func (m meta) moveBookmarks(from, to *datasetRec) error {
	list, err := m.bookmarks(from.GUID)
	if err != nil {
		return err
	}
	for _, b := range list {
		if b.TXG > to.Origin {
			continue
		}
		if _, err := m.bookmark(to, b.Name); err == nil {
			return fmt.Errorf("%w: %s#%s", zfs.ErrExists, to.Name, b.Name)
		}
		marks := m.tx.Bucket(bucketMark)
		if err := errors.Join(marks.Delete(markKey(from.GUID, b.Name)), put(marks, markKey(to.GUID, b.Name), b)); err != nil {
			return err
		}
	}
	return nil
}

// Rollback resets the live files to snapshot, which must be the newest, and discards all later writes.
func (h *Host) Rollback(ctx context.Context, snapshot string) error {
	name, _, err := zfs.ValidateSnapshot(snapshot)
	if err != nil {
		return fail("rollback", snapshot, err)
	}
	return h.withLock(ctx, "rollback", name, func(p *pool, ds *datasetRec) error {
		if err := p.notReceiving(ds); err != nil {
			return err
		}
		if err := p.view(func(m meta) error { return m.checkLatest(snapshot) }); err != nil {
			return err
		}
		if err := p.applyUnlessLazy(ctx, ds); err != nil || ds.Pending {
			return err
		}
		err := p.update(func(m meta) error {
			_, s, err := m.namedSnapshot(snapshot)
			if err != nil {
				return err
			}
			ds.Started = true
			return m.setWant(ds, s.Root, true)
		})
		if err != nil {
			return err
		}
		return p.applyPending(ctx, ds)
	})
}

// checkLatest returns ErrNotLatest if a newer snapshot or bookmark exists, as ZFS does.
func (m meta) checkLatest(snapshot string) error {
	ds, s, err := m.namedSnapshot(snapshot)
	if err != nil {
		return err
	}
	list, err := m.versions(ds)
	if err != nil {
		return err
	}
	if last := list[len(list)-1]; last.CreateTXG > s.TXG {
		return fmt.Errorf("%w: %s", zfs.ErrNotLatest, last.FullName())
	}
	return nil
}
