package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// Create makes a filesystem. It is mounted only if props say canmount=on.
func (h *Host) Create(ctx context.Context, name string, props map[string]string, parents bool) (err error) {
	defer h.meter.Time(&ctx, "create", &err)()
	return h.onPool(ctx, "create", name, func(p *pool) error {
		return p.create(ctx, name, props, func(m meta, clean map[string]string) error {
			if parents {
				if err := m.newParents(name); err != nil {
					return err
				}
			}
			_, err := m.newDataset(name, clean)
			return err
		})
	})
}

// create validates props, calls make in a transaction to add the dataset, and mounts it if canmount is
// on.
func (p *pool) create(ctx context.Context, name string, props map[string]string, make func(meta, map[string]string) error) error {
	clean, err := p.checkProperties(name, props)
	if err != nil {
		return err
	}
	if err := p.update(func(m meta) error { return make(m, clean) }); err != nil {
		return err
	}
	p.step("created")
	if clean[zfs.PropCanMount] != "on" {
		return nil
	}
	return p.mount(ctx, name)
}

func (m meta) newParents(name string) error {
	parent := parentOf(name)
	if _, err := m.dataset(parent); parent == "" || err == nil {
		return nil
	}
	if err := m.newParents(parent); err != nil {
		return err
	}
	_, err := m.newDataset(parent, map[string]string{zfs.PropCanMount: "off"})
	return err
}

// newDataset makes the directory and the record of a new filesystem. Recovery
// removes the directory if the record was not committed.
func (m meta) newDataset(name string, props map[string]string) (*datasetRec, error) {
	if _, err := m.dataset(name); !errors.Is(err, zfs.ErrNotExist) {
		return nil, cmp.Or(err, fmt.Errorf("%w: %s", zfs.ErrExists, name))
	}
	if parent := parentOf(name); parent != "" {
		d, err := m.dataset(parent)
		if err != nil {
			return nil, err
		}
		if d.Inconsistent {
			return nil, fmt.Errorf("%w: %s is not completely received", zfs.ErrBusy, parent)
		}
	}
	txg, err := m.nextTXG()
	if err != nil {
		return nil, err
	}
	ds := &datasetRec{Name: name, GUID: newGUID(), TXG: txg, Creation: time.Now().Unix(), Props: props}
	if err := m.p.makeHead(ds); err != nil {
		return nil, err
	}
	m.p.tracker.setFree(ds.GUID, true)
	return ds, m.putDataset(ds)
}

// makeHead creates a dataset's empty root directory with mode 0755, like a new ZFS filesystem.
func (p *pool) makeHead(ds *datasetRec) error {
	path := p.headDir(ds.GUID)
	if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chmod(path, 0o755) //nolint:gosec // the mode that clients see; the parent is 0700
}

// Destroy removes a filesystem that has no snapshots, bookmarks aside, and no
// children.
func (h *Host) Destroy(ctx context.Context, name string) (err error) {
	defer h.meter.Time(&ctx, "destroy", &err)()
	return h.withLock(ctx, "destroy", name, func(p *pool, ds *datasetRec) error {
		if err := p.view(func(m meta) error { return m.destroyable(ds) }); err != nil {
			return err
		}
		if err := p.unmountLocked(ctx, ds, false); err != nil {
			return err
		}
		if err := p.update(func(m meta) error { return m.deleteDataset(ds) }); err != nil {
			return err
		}
		p.step("dataset destroyed")
		p.tracker.removeDataset(ds.GUID)
		_ = os.Remove(fenceFile(p.dir, name)) // a leftover fence file is harmless
		p.sweep()
		return p.removeHead(ds)
	})
}

func (p *pool) removeHead(ds *datasetRec) error {
	d, err := openTop(filepath.Join(p.dir, "heads"))
	if err != nil {
		return err
	}
	defer d.close()
	return d.removeAll(ds.GUID.String())
}

func (m meta) destroyable(ds *datasetRec) error {
	if ds.Name == m.p.name {
		return fmt.Errorf("%w: %s is a pool", zfs.ErrInvalid, ds.Name)
	}
	list, err := m.below(ds.Name)
	if err != nil {
		return err
	}
	if len(list) > 1 {
		return fmt.Errorf("%w: %s", zfs.ErrHasSnapshots, list[1].Name)
	}
	s, err := m.newest(ds.GUID)
	if err == nil && s != nil {
		err = fmt.Errorf("%w: %s@%s", zfs.ErrHasSnapshots, ds.Name, s.Name)
	}
	return cmp.Or(err, m.p.notReceiving(ds))
}

// deleteDataset removes a dataset's record with its bookmarks, index, partial receive and references.
func (m meta) deleteDataset(ds *datasetRec) error {
	marks, err := m.bookmarks(ds.GUID)
	if err != nil {
		return err
	}
	for _, b := range marks {
		if err := m.deleteBookmark(ds.GUID, b); err != nil {
			return err
		}
	}
	for _, h := range []tree.Hash{ds.At, ds.Want} {
		if err := store.Unref(m.tx, h, store.Full); err != nil {
			return err
		}
	}
	id := idKey(uint64(ds.GUID))
	return errors.Join(
		m.dropPartial(ds.GUID),
		dropSubBucket(m.tx, bucketIndex, ds.GUID), dropSubBucket(m.tx, bucketModes, ds.GUID),
		m.tx.Bucket(bucketName).Delete(id), m.tx.Bucket(bucketDataset).Delete([]byte(ds.Name)))
}

// Rename moves a filesystem and its children within the pool. Mounted ones are remounted at the new
// location and must not be in use.
func (h *Host) Rename(ctx context.Context, from, to string) (err error) {
	defer h.meter.Time(&ctx, "rename", &err)()
	return h.onPool(ctx, "rename", from, func(p *pool) error {
		if err := p.renamable(from, to); err != nil {
			return err
		}
		list, unlock, err := p.lock(ctx, allBelow(from))
		defer unlock()
		if err != nil {
			return err
		}
		return p.rename(ctx, list, from, to)
	})
}

func (p *pool) renamable(from, to string) error {
	switch {
	case from == p.name:
		return fmt.Errorf("%w: a pool is not renamed", zfs.ErrInvalid)
	case !strings.HasPrefix(to, p.name+"/"):
		return fmt.Errorf("%w: %q is not in pool %s", zfs.ErrInvalid, to, p.name)
	case strings.HasPrefix(to+"/", from+"/"):
		return fmt.Errorf("%w: %s is inside %s", zfs.ErrInvalid, to, from)
	}
	return zfs.ValidateDataset(to)
}

func (p *pool) rename(ctx context.Context, list []*datasetRec, from, to string) (err error) {
	var remount []*datasetRec
	defer func() {
		for _, ds := range remount {
			err = errors.Join(err, p.mountLocked(ctx, ds))
		}
	}()
	for _, ds := range list {
		if err := p.notReceiving(ds); err != nil {
			return err
		}
		if !p.isMounted(ds) {
			continue
		}
		if err := p.unmountLocked(ctx, ds, false); err != nil {
			return err
		}
		remount = append(remount, ds)
	}
	p.step("before rename")
	err = p.update(func(m meta) error { return m.renameDatasets(list, from, to) })
	p.step("renamed")
	return err
}

func (m meta) renameDatasets(list []*datasetRec, from, to string) error {
	if _, err := m.dataset(to); err == nil {
		return fmt.Errorf("%w: %s", zfs.ErrExists, to)
	}
	if _, err := m.dataset(parentOf(to)); err != nil {
		return err
	}
	for _, ds := range list {
		moved := *ds
		moved.Name = to + strings.TrimPrefix(ds.Name, from)
		if err := zfs.ValidateDataset(moved.Name); err != nil {
			return err
		}
		if err := errors.Join(m.tx.Bucket(bucketDataset).Delete([]byte(ds.Name)), m.putDataset(&moved)); err != nil {
			return err
		}
		m.tx.OnCommit(func() { ds.Name = moved.Name })
	}
	return nil
}
