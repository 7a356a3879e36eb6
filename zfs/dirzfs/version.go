package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
)

// Versions lists snapshots and bookmarks of one filesystem by createtxg.
func (h *Host) Versions(ctx context.Context, dataset string) (list []zfs.Version, err error) {
	defer h.meter.Time(&ctx, "versions", &err)()
	err = h.read(ctx, "list", dataset, func(m meta, ds *datasetRec) error {
		list, err = m.versions(ds)
		return err
	})
	return list, err
}

// VersionsBelow lists the versions of root and of all filesystems below it, in one transaction.
func (h *Host) VersionsBelow(ctx context.Context, root string) (_ map[string][]zfs.Version, err error) {
	defer h.meter.Time(&ctx, "versions_below", &err)()
	out := map[string][]zfs.Version{}
	return out, h.read(ctx, "list", root, func(m meta, _ *datasetRec) error {
		list, err := m.below(root)
		for _, ds := range list {
			if out[ds.Name], err = m.versions(ds); err != nil {
				return err
			}
		}
		return err
	})
}

// versions returns a dataset's snapshots and bookmarks, ordered by createtxg. A bookmark precedes its
// snapshot.
func (m meta) versions(ds *datasetRec) ([]zfs.Version, error) {
	snaps, err := m.snapshots(ds.GUID)
	if err != nil {
		return nil, err
	}
	marks, err := m.bookmarks(ds.GUID)
	if err != nil {
		return nil, err
	}
	list := make([]zfs.Version, 0, len(snaps)+len(marks))
	for _, b := range marks {
		list = append(list, zfs.Version{
			Kind: zfs.KindBookmark, Dataset: ds.Name, Name: b.Name, GUID: b.GUID, CreateTXG: b.TXG, Creation: unixTime(b.Creation),
		})
	}
	for _, s := range snaps {
		list = append(list, zfs.Version{
			Kind: zfs.KindSnapshot, Dataset: ds.Name, Name: s.Name, GUID: s.GUID, CreateTXG: s.TXG,
			Creation: unixTime(s.Creation), UserRefs: len(s.Holds),
		})
	}
	slices.SortStableFunc(list, func(a, b zfs.Version) int {
		return cmp.Or(cmp.Compare(a.CreateTXG, b.CreateTXG), cmp.Compare(a.Kind, b.Kind))
	})
	return list, nil
}

// Named returns the snapshots with the given full names, in the same order, with the zero Version for
// a missing one.
func (h *Host) Named(ctx context.Context, names ...string) (_ []zfs.Version, err error) {
	defer h.meter.Time(&ctx, "named", &err)()
	found := make([]zfs.Version, len(names))
	for i, full := range names {
		ds, _, err := zfs.ValidateSnapshot(full)
		if err != nil {
			return nil, fail("get", full, err)
		}
		list, err := h.Versions(ctx, ds)
		if err != nil && !errors.Is(err, zfs.ErrNotExist) {
			return nil, err
		}
		for _, v := range list {
			if v.Kind == zfs.KindSnapshot && v.FullName() == full {
				found[i] = v
			}
		}
	}
	return found, nil
}

// Hold adds a tag to snapshots, all or none per pool. An existing tag is not an error.
func (h *Host) Hold(ctx context.Context, tag string, snapshots ...string) (err error) {
	defer h.meter.Time(&ctx, "hold", &err)()
	return h.eachHold(ctx, "hold", tag, snapshots, func(s *snapRec) {
		if s.Holds == nil {
			s.Holds = map[string]int64{}
		}
		if _, ok := s.Holds[tag]; !ok {
			s.Holds[tag] = time.Now().Unix()
		}
	})
}

// Release removes a tag from snapshots. A missing tag is not an error.
func (h *Host) Release(ctx context.Context, tag string, snapshots ...string) (err error) {
	defer h.meter.Time(&ctx, "release", &err)()
	return h.eachHold(ctx, "release", tag, snapshots, func(s *snapRec) { delete(s.Holds, tag) })
}

// eachHold applies change to snapshots, in one commit per pool. Concurrent callers share a commit, so
// a hundred holds cost only one fsync.
func (h *Host) eachHold(ctx context.Context, op, tag string, snapshots []string, change func(*snapRec)) error {
	if tag == "" || len(tag) > 255 {
		return fail(op, tag, fmt.Errorf("%w: tag of %d bytes, must be 1 to 255", zfs.ErrInvalid, len(tag)))
	}
	byPool := map[*pool][]string{}
	for _, s := range snapshots {
		if err := h.onPool(ctx, op, s, func(p *pool) error { byPool[p] = append(byPool[p], s); return nil }); err != nil {
			return err
		}
	}
	for p, list := range byPool {
		err := p.db.Batch(func(tx *bolt.Tx) error {
			for _, full := range list {
				m := meta{p, tx}
				_, s, err := m.namedSnapshot(full)
				if err != nil {
					return err
				}
				change(s)
				if err := m.putSnapshot(s); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fail(op, list[0], err)
		}
	}
	return nil
}

// Holds lists the tags of a snapshot by name.
func (h *Host) Holds(ctx context.Context, snapshot string) (list []zfs.Hold, err error) {
	err = h.onPool(ctx, "holds", snapshot, func(p *pool) error {
		return p.view(func(m meta) error {
			_, s, err := m.namedSnapshot(snapshot)
			if err != nil {
				return err
			}
			for _, tag := range slices.Sorted(maps.Keys(s.Holds)) {
				list = append(list, zfs.Hold{Snapshot: snapshot, Tag: tag, Created: unixTime(s.Holds[tag])})
			}
			return nil
		})
	})
	return list, err
}

// Bookmark remembers a snapshot as a base for increments after it is destroyed. It
// keeps the names and hashes of its files, not their content.
func (h *Host) Bookmark(ctx context.Context, snapshot, bookmark string) error {
	ds, name, err := zfs.ValidateBookmark(bookmark)
	if err != nil {
		return fail("bookmark", bookmark, err)
	}
	return h.change(ctx, "bookmark", ds, func(m meta, ds *datasetRec) error {
		d, s, err := m.namedSnapshot(snapshot)
		if err != nil {
			return err
		}
		if ds.GUID != d.GUID {
			return fmt.Errorf("%w: %s is not in %s", zfs.ErrInvalid, bookmark, d.Name)
		}
		old, err := m.bookmark(ds, name)
		if err == nil && old.GUID != s.GUID {
			return fmt.Errorf("%w: %s is another snapshot", zfs.ErrExists, bookmark)
		}
		if !errors.Is(err, zfs.ErrNotExist) {
			return err
		}
		return errors.Join(store.Ref(m.tx, s.Root, store.Meta),
			put(m.tx.Bucket(bucketMark), markKey(ds.GUID, name), markRec{GUID: s.GUID, TXG: s.TXG, Creation: s.Creation, Root: s.Root}))
	})
}

func (m meta) deleteBookmark(ds zfs.GUID, b *markRec) error {
	return errors.Join(store.Unref(m.tx, b.Root, store.Meta), m.tx.Bucket(bucketMark).Delete(markKey(ds, b.Name)))
}

// DestroyBookmark removes "dataset#name".
func (h *Host) DestroyBookmark(ctx context.Context, bookmark string) error {
	dataset, name, err := zfs.ValidateBookmark(bookmark)
	if err != nil {
		return fail("destroy", bookmark, err)
	}
	return h.onPool(ctx, "destroy", bookmark, func(p *pool) error {
		defer p.sweep()
		return p.update(withDataset(dataset, func(m meta, ds *datasetRec) error {
			b, err := m.bookmark(ds, name)
			if err != nil {
				return err
			}
			return m.deleteBookmark(ds.GUID, b)
		}))
	})
}
