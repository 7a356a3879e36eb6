package dirzfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/store"
	"tarn/zfs/dirzfs/internal/tree"
)

// findHead returns the directory with a dataset's live files (its head). That location is the only
// record of whether the dataset is mounted. A fence may move the directory at any moment, so findHead
// checks twice.
func (p *pool) findHead(ds *datasetRec) (path string, mounted bool, err error) {
	for range 2 {
		if isDir(p.headDir(ds.GUID)) {
			return p.headDir(ds.GUID), false, nil
		}
		if isDir(p.mountDir(ds.Name)) {
			return p.mountDir(ds.Name), true, nil
		}
	}
	return "", false, fmt.Errorf("%w: the files of %s are neither mounted nor in %s", zfs.ErrPoolUnavailable, ds.Name, p.headDir(ds.GUID))
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

func (p *pool) isMounted(ds *datasetRec) bool {
	_, mounted, err := p.findHead(ds)
	return mounted && err == nil
}

// openHead opens the root directory of a dataset's live files. The descriptor stays valid if the
// directory is moved.
func (p *pool) openHead(ds *datasetRec) (*dir, error) {
	for try := 0; ; try++ {
		path, _, err := p.findHead(ds)
		if err != nil {
			return nil, err
		}
		d, err := openTop(path)
		if err == nil || try > 2 || !errors.Is(err, fs.ErrNotExist) {
			return d, err
		}
	}
}

// applyPending brings a dataset's live files to the tree ds.Want, if a receive, clone or rollback has
// left that pending. The caller holds the dataset's lock.
func (p *pool) applyPending(ctx context.Context, ds *datasetRec) error {
	if ds.Masked {
		if err := p.unmask(ds); err != nil {
			return err
		}
	}
	if !ds.Pending {
		return nil
	}
	if !ds.Started {
		ds.Started = true
		if err := p.update(func(m meta) error { return m.putDataset(ds) }); err != nil {
			return err
		}
	}
	p.step("settle started")
	change, err := p.updateFiles(ctx, ds)
	if err != nil {
		return err
	}
	p.step("settle applied")
	readOnly, err := p.isReadOnly(ds)
	if err != nil {
		return err
	}
	writable := !readOnly && p.isMounted(ds)
	if writable {
		if err := p.syncFiles(); err != nil {
			return err
		}
	}
	if err := p.update(func(m meta) error { return m.recordApplied(ds, change, writable) }); err != nil {
		return err
	}
	p.step("settle recorded")
	p.tracker.remember(ds.GUID, ds.At, 0)
	p.sweep()
	return nil
}

func (p *pool) updateFiles(ctx context.Context, ds *datasetRec) (*indexChange, error) {
	top, err := p.openHead(ds)
	if err != nil {
		return nil, err
	}
	defer top.close()
	if !ds.Revert {
		return p.apply(ctx, ds, top, ds.At, ds.Want, p.store.Object)
	}
	batch := p.store.NewBatch()
	defer batch.Close() //nolint:errcheck // nothing was written
	live, err := p.walk(ctx, ds, batch, false)
	if err != nil {
		return nil, err
	}
	return p.apply(ctx, ds, top, live.root, ds.Want, batch.Get)
}

// setAt records root as the tree from which the live files start.
func (m meta) setAt(ds *datasetRec, root tree.Hash) error {
	if err := store.Ref(m.tx, root, store.Full); err != nil {
		return err
	}
	if err := store.Unref(m.tx, ds.At, store.Full); err != nil {
		return err
	}
	ds.At = root
	return m.putDataset(ds)
}

// commit commits a batch and the record changes of fn in one transaction.
func (p *pool) commit(b *store.Batch, fn func(m meta) error) error {
	return b.Commit(func(tx *bolt.Tx) error { return fn(meta{p, tx}) })
}

// recordApplied records that the live files now equal ds.Want. synced says whether they are on disk.
func (m meta) recordApplied(ds *datasetRec, change *indexChange, synced bool) error {
	if err := store.Unref(m.tx, ds.At, store.Full); err != nil {
		return err
	}
	ds.At, ds.Want = ds.Want, tree.Hash{} // At inherits Want's reference
	ds.Pending, ds.Started, ds.Revert = false, false, false
	ds.Boot = m.p.boot
	if synced {
		ds.Boot = ""
	}
	return errors.Join(change.write(m.tx, ds.GUID), m.putDataset(ds))
}

// setWant records that the live files must become the tree root. applyPending carries that out.
func (m meta) setWant(ds *datasetRec, root tree.Hash, revert bool) error {
	if err := store.Ref(m.tx, root, store.Full); err != nil {
		return err
	}
	if err := store.Unref(m.tx, ds.Want, store.Full); err != nil {
		return err
	}
	ds.Want, ds.Pending, ds.Revert = root, true, revert
	return m.putDataset(ds)
}

// syncFiles makes the live files of the pool durable.
func (p *pool) syncFiles() error {
	f, err := os.Open(p.dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}

// makeDurable syncs the files that applyPending left in the page cache. Call it before clients may
// write: until then, files lost in a machine crash can be restored from the tree.
func (p *pool) makeDurable(ds *datasetRec) error {
	if ds.Boot == "" {
		return nil
	}
	if err := p.syncFiles(); err != nil {
		return err
	}
	ds.Boot = ""
	return p.update(func(m meta) error { return m.putDataset(ds) })
}

// recover completes the operations that the previous process left unfinished, and frees unreferenced
// data.
func (p *pool) recover() error {
	if err := eachName(p.dir+"/tmp", (*dir).removeAll); err != nil {
		return err
	}
	var all []*datasetRec
	err := p.update(func(m meta) (err error) {
		if err := errors.Join(m.dropStages(), m.distrustIndexes()); err != nil {
			return err
		}
		list, err := m.below(p.name)
		for _, ds := range list {
			p.origins.Store(ds.Origin, nil)
			part, err := m.partial(ds.GUID)
			if err != nil {
				return err
			}
			if ds.Inconsistent && part == nil { // its first receive was interrupted and cannot be resumed
				err = m.deleteDataset(ds)
			} else {
				all = append(all, ds)
				err = m.distrustFiles(ds)
			}
			if err != nil {
				return err
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := p.recoverHeads(all); err != nil {
		return err
	}
	for _, ds := range all {
		// Update a mounted dataset now: its readers do not call Mount and would see the old files.
		if ds.Pending && (ds.Started || p.isMounted(ds)) || ds.Masked {
			if err := p.applyPending(p.closing, ds); err != nil { // for example out of space; it is retried before the next use
				p.log.Error("finish files", "dataset", ds.Name, "err", err)
			}
		}
	}
	p.sweep()
	return p.markUnused(all)
}

// dropStages releases the staged data that belong to no resumable receive.
func (m meta) dropStages() error {
	for _, owner := range store.StageOwners(m.tx) {
		part, err := m.partial(zfs.GUID(owner))
		if err == nil && part == nil {
			err = store.DropStage(m.tx, owner)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// distrustFiles schedules a restore from the tree if the dataset's files were written without a sync
// before the last reboot.
func (m meta) distrustFiles(ds *datasetRec) error {
	if ds.Boot == "" || ds.Boot == m.p.boot {
		return nil
	}
	ds.Boot, ds.Started = "", true
	if ds.Pending {
		ds.Revert = true
		return m.putDataset(ds)
	}
	return m.setWant(ds, ds.At, true)
}

// recoverHeads deletes the directories of destroyed datasets, and creates those of datasets whose
// creation was committed just before a crash.
func (p *pool) recoverHeads(all []*datasetRec) error {
	known := map[string]bool{}
	for _, ds := range all {
		known[ds.GUID.String()] = true
		at := p.mountDir(ds.Name) // build c0f5323 could leave the files in a sibling directory
		if err := move(filepath.Join(filepath.Dir(at), ".moving-"+filepath.Base(at)), p.headDir(ds.GUID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if _, _, err := p.findHead(ds); err != nil && ds.At.IsZero() {
			if err := p.makeHead(ds); err != nil {
				return err
			}
		}
	}
	return eachName(p.dir+"/heads", func(d *dir, name string) error {
		if known[name] {
			return nil
		}
		return d.removeAll(name)
	})
}

// markUnused marks all unmounted datasets as unused, if no process has a file of any of them open.
func (p *pool) markUnused(all []*datasetRec) error {
	held, err := p.holders(p.closing, p.dir+"/heads")
	if err != nil || len(held) > 0 {
		return err
	}
	for _, ds := range all {
		if !p.isMounted(ds) {
			p.tracker.setFree(ds.GUID, true)
		}
	}
	return nil
}

func eachName(path string, fn func(d *dir, name string) error) error {
	d, err := openTop(path)
	if err != nil {
		return err
	}
	defer d.close()
	return d.each("", fn)
}

// written returns the bytes by which the live files differ from their base snapshot, or 0 if they are
// equal.
func (p *pool) written(ctx context.Context, ds *datasetRec) (int64, error) {
	if ds.Pending && !ds.Started || ds.Inconsistent {
		return 0, nil // the files have not been created yet, so they cannot have changed
	}
	if err := p.applyPending(ctx, ds); err != nil {
		return 0, err
	}
	var base *snapRec
	err := p.view(func(m meta) (err error) { base, err = m.base(ds); return err })
	if err != nil {
		return 0, err
	}
	if n, ok := p.tracker.written(ds.GUID, base.Root); ok {
		return n, nil
	}
	return p.measureHead(ctx, ds, base.Root)
}

func (p *pool) measureHead(ctx context.Context, ds *datasetRec, base tree.Hash) (int64, error) {
	batch := p.store.NewBatch()
	defer batch.Close() //nolint:errcheck // nothing was written
	live, err := p.walk(ctx, ds, batch, false)
	if err != nil {
		return 0, err
	}
	if err := p.saveSignatures(ds, &live.index); err != nil {
		return 0, err
	}
	var n int64
	if base != live.root {
		if _, n, err = newDiffer(p.store.Object, batch.Get).measure(base, live.root); err != nil {
			return 0, err
		}
		n = max(n, 1)
	}
	p.tracker.remember(ds.GUID, base, n)
	return n, nil
}

// saveSignatures adds to the index the signatures of nodes that a walk found equal to the tree.
func (p *pool) saveSignatures(ds *datasetRec, change *indexChange) error {
	if len(change.put) == 0 {
		return nil
	}
	change.drop, change.gone = nil, nil // a walk that only measures must not remove entries
	return p.update(func(m meta) error { return change.write(m.tx, ds.GUID) })
}
