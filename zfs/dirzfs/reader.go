package dirzfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// Reader reads the snapshots of a pool that another process may have open. It changes nothing in the pool. Reading a
// snapshot that is destroyed meanwhile fails, since each chunk is verified.
type Reader struct{ p *pool }

// IsMountDir reports whether dir is the directory in which a pool mounts its datasets, under their names.
func IsMountDir(dir string) bool {
	_, noRecords := os.Lstat(filepath.Join(dir, "..", "meta.db"))
	_, noPacks := os.Lstat(filepath.Join(dir, "..", "packs"))
	return filepath.Base(dir) == "mnt" && noRecords == nil && noPacks == nil
}

// OpenReader copies the records of the pool in dir into the directory scratch, and opens them there.
func OpenReader(dir, scratch string) (*Reader, error) {
	records, err := readSteady(filepath.Join(dir, "meta.db"))
	own := filepath.Join(scratch, "meta.db")
	if err == nil {
		err = errors.Join(os.WriteFile(own, records, 0o600), os.Mkdir(filepath.Join(scratch, "tmp"), 0o700))
	}
	if err != nil {
		return nil, err
	}
	db, err := bolt.Open(own, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("open meta.db: %w", err)
	}
	return &Reader{&pool{dir: scratch, db: db, store: store.ReadOnly(db, dir)}}, nil
}

// readSteady reads a database during which no transaction was committed. bbolt ends each by writing one of its first two pages.
func readSteady(file string) ([]byte, error) {
	for range 100 {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		head := make([]byte, 2*os.Getpagesize())
		_, err = f.ReadAt(head, 0)
		if err = errors.Join(err, f.Close()); err != nil || bytes.HasPrefix(data, head) {
			return data, err
		}
	}
	return nil, fmt.Errorf("%w: %s keeps changing", zfs.ErrBusy, file)
}

// Close closes the copy of the records.
func (r *Reader) Close() error { return r.p.db.Close() }

// Snapshots returns the dataset in which a path below the pool's mount directory lies, with its name and ReadOnly, and
// its snapshots.
func (r *Reader) Snapshots(below string) (d zfs.Dataset, snapshots []zfs.Version, err error) {
	err = r.p.view(func(m meta) error {
		ds, err := m.dataset(below)
		for name := path.Dir(below); errors.Is(err, zfs.ErrNotExist) && name != "."; name = path.Dir(name) {
			ds, err = m.dataset(name)
		}
		if err != nil {
			return err
		}
		props, err := m.properties(ds)
		versions, unlisted := m.versions(ds)
		d, snapshots = zfs.Dataset{Name: ds.Name, ReadOnly: props[zfs.PropReadOnly].Value == "on"}, zfs.History(versions).Snapshots()
		return errors.Join(err, unlisted)
	})
	return d, snapshots, err
}

// Extract writes a part of a snapshot into the new directory dir, which has to be in the scratch directory: the entry
// at the path names with all below it, and the directories on the way.
func (r *Reader) Extract(ctx context.Context, snapshot string, names []string, dir string) error {
	var s *snapRec
	err := r.p.view(func(m meta) (err error) { _, s, err = m.namedSnapshot(snapshot); return err })
	if err = errors.Join(err, os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	a := &applier{p: r.p, from: r.p.store.Object, to: r.p.store.Object, root: os.Geteuid() == 0}
	if a.tmp, err = openTop(filepath.Join(r.p.dir, "tmp")); err != nil {
		return err
	}
	defer a.tmp.close()
	if a.top, err = openTop(dir); err != nil {
		return err
	}
	defer a.top.close()
	top, err := tree.Root(s.Root, a.to)
	if err != nil {
		return err
	}
	return a.extract(ctx, a.top, &top, names)
}

// extract writes the entry at names below the directory e into d.
func (a *applier) extract(ctx context.Context, d *dir, e *tree.Entry, names []string) error {
	if len(names) == 0 {
		return a.dir(ctx, d, tree.Hash{}, e)
	}
	entries, err := tree.ReadDir(e.Child, a.to)
	switch i := slices.IndexFunc(entries, func(e tree.Entry) bool { return e.Name == names[0] }); {
	case err != nil || i < 0:
	case entries[i].Kind != tree.Dir:
		err = a.change(ctx, d, nil, &entries[i])
	default:
		sub, unmade := a.openOrMake(d, names[0])
		if err = unmade; err == nil {
			defer sub.close()
			err = a.extract(ctx, sub, &entries[i], names[1:])
		}
	}
	return errors.Join(err, a.metadata(d, "", e))
}
