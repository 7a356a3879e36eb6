package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/durable"
	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
)

// fenceFile returns the path of the file that holds a mounted dataset's GUID. Fence needs it because
// it cannot open the database.
func fenceFile(poolDir, dataset string) string {
	return filepath.Join(poolDir, "fence", strings.ReplaceAll(dataset, "/", "%"))
}

// Fence makes a dataset unreachable by moving its files away from the mountpoint in one rename. It
// does not depend on the process that has the pool open, which may be stopped. It is idempotent. Open
// file handles keep working until Unmount replaces the files. Fence takes no lock, so a concurrent
// Mount may take effect after it.
func Fence(poolDir, dataset string) error {
	if err := zfs.ValidateDataset(dataset); err != nil {
		return fail("fence", dataset, err)
	}
	id, err := os.ReadFile(fenceFile(poolDir, dataset))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // never mounted
	}
	if err != nil {
		return fail("fence", dataset, err)
	}
	mountpoint := filepath.Join(poolDir, "mnt", dataset)
	// Validate the GUID: with a wrong one the rename below could fail in a way that counts as success.
	if n, err := strconv.ParseUint(string(id), 10, 64); err != nil || n == 0 {
		if _, err := os.Lstat(mountpoint); errors.Is(err, fs.ErrNotExist) {
			return nil // not mounted, whatever its GUID is
		}
		return fail("fence", dataset, fmt.Errorf("%w: %s has %q, no GUID: stop the agent, move %s away, start the agent",
			zfs.ErrInvalid, fenceFile(poolDir, dataset), id, mountpoint))
	}
	err = move(mountpoint, filepath.Join(poolDir, "heads", string(id)))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
		return nil // not mounted: the files were already moved
	}
	return fail("fence", dataset, err)
}

// move renames a directory to a path that must not exist. Changing a directory's parent requires write
// permission on the directory, which move grants temporarily if needed.
func move(from, to string) error {
	err := rename(from, to)
	if !errors.Is(err, unix.EACCES) {
		return err
	}
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if err := os.Chmod(from, info.Mode()|0o200); err != nil {
		return err
	}
	if err := rename(from, to); err != nil {
		return errors.Join(err, os.Chmod(from, info.Mode()))
	}
	return os.Chmod(to, info.Mode())
}

func rename(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) { // a file system without the flag
		err = unix.Rename(from, to)
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// Mount moves a filesystem's files to its mountpoint.
func (h *Host) Mount(ctx context.Context, name string) (err error) {
	defer h.meter.Time(&ctx, "mount", &err)()
	return h.onPool(ctx, "mount", name, func(p *pool) error { return p.mount(ctx, name) })
}

func (p *pool) mount(ctx context.Context, name string) error {
	list, unlock, err := p.lock(ctx, named(name))
	defer unlock()
	if err != nil {
		return err
	}
	return p.mountLocked(ctx, list[0])
}

func (p *pool) mountLocked(ctx context.Context, ds *datasetRec) error {
	var props map[string]zfs.Property
	err := p.view(func(m meta) (err error) { props, err = m.properties(ds); return err })
	switch {
	case err != nil:
		return err
	case ds.Inconsistent:
		return fmt.Errorf("%w: %s is not completely received", zfs.ErrBusy, ds.Name)
	case props[zfs.PropCanMount].Value == "off", props[zfs.PropMountpoint].Value == "none":
		return fmt.Errorf("%w: %s has canmount=off or no mountpoint", zfs.ErrInvalid, ds.Name)
	}
	if err := p.applyPending(ctx, ds); err != nil {
		return err
	}
	if props[zfs.PropReadOnly].Value == "off" {
		if err := p.makeDurable(ds); err != nil {
			return err
		}
	}
	if p.isMounted(ds) {
		return nil
	}
	p.mounts.Lock()
	defer p.mounts.Unlock()
	if err := p.view(func(m meta) error { return m.checkNesting(ds) }); err != nil {
		return err
	}
	return p.moveToMountpoint(ds)
}

// checkNesting refuses a mount below or above another: moving the outer tree away
// would take the inner one with it.
func (m meta) checkNesting(ds *datasetRec) error {
	near, err := m.below(ds.Name)
	for at := parentOf(ds.Name); at != "" && err == nil; at = parentOf(at) {
		var above *datasetRec
		above, err = m.dataset(at)
		near = append(near, above)
	}
	if err != nil {
		return err
	}
	for _, o := range near {
		if o.GUID != ds.GUID && m.p.isMounted(o) {
			return fmt.Errorf("%w: %s is mounted, and mounts do not nest", zfs.ErrBusy, o.Name)
		}
	}
	return nil
}

func (p *pool) moveToMountpoint(ds *datasetRec) error {
	if err := durable.Replace(fenceFile(p.dir, ds.Name), []byte(ds.GUID.String())); err != nil {
		return err
	}
	target := p.mountDir(ds.Name)
	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) { // an empty directory left by earlier mounts of children
		return fmt.Errorf("%w: mountpoint %s: %w", zfs.ErrBusy, target, err)
	}
	p.tracker.setFree(ds.GUID, false)
	p.step("before mount")
	err := move(p.headDir(ds.GUID), target)
	p.step("mounted")
	return err
}

// Unmount moves the files away from the mountpoint and then checks for processes that still have some
// open. If there are any and force is false, it moves the files back and returns ErrBusy. With force,
// those processes keep the old files, which move to the pool's orphans directory, and the dataset gets
// a copy that they cannot reach.
//
// The check reads /proc, where an unprivileged process sees only processes of the same user.
func (h *Host) Unmount(ctx context.Context, name string, force bool) (err error) {
	defer h.meter.Time(&ctx, "unmount", &err)()
	return h.withLock(ctx, "unmount", name, func(p *pool, ds *datasetRec) error { return p.unmountLocked(ctx, ds, force) })
}

func (p *pool) unmountLocked(ctx context.Context, ds *datasetRec, force bool) error {
	_, mounted, err := p.findHead(ds)
	if err != nil || !mounted && p.tracker.isFree(ds.GUID) {
		return err
	}
	if mounted {
		if err := p.moveToHead(ds); err != nil {
			return err
		}
	}
	p.step("unmounted")
	held, err := p.holders(ctx, p.headDir(ds.GUID))
	if err != nil {
		return err
	}
	if len(held) > 0 && !force {
		err := fmt.Errorf("%w: open in %s", zfs.ErrBusy, strings.Join(held, ", "))
		if !mounted {
			return err // it was fenced, so do not mount it again
		}
		p.mounts.Lock()
		defer p.mounts.Unlock()
		return errors.Join(err, p.moveToMountpoint(ds))
	}
	if len(held) > 0 {
		p.log.Warn("replacing files that are still open", "dataset", ds.Name, "holders", held)
		if err := p.replaceFiles(ctx, ds); err != nil {
			return err
		}
	}
	p.tracker.setFree(ds.GUID, true)
	return nil
}

// holders lists the processes that have a file below dir open or mapped, or their working or root
// directory there. /proc shows the current, resolved path of an open file, so this works after the
// tree has been moved.
func (p *pool) holders(ctx context.Context, dir string) ([]string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	return p.users.Of(ctx, dir)
}

// moveToHead moves a dataset's files from the mountpoint to headDir, and removes the empty directories
// above the mountpoint.
func (p *pool) moveToHead(ds *datasetRec) error {
	err := move(p.mountDir(ds.Name), p.headDir(ds.GUID))
	if err != nil && !isDir(p.headDir(ds.GUID)) { // if headDir exists, a fence has already moved them
		return err
	}
	p.mounts.Lock()
	defer p.mounts.Unlock()
	for at := parentOf(ds.Name); at != "" && os.Remove(p.mountDir(at)) == nil; {
		at = parentOf(at)
	}
	return nil
}

// replaceFiles atomically exchanges the dataset's files for a copy. The originals go to the orphans
// directory, for the processes that have them open.
func (p *pool) replaceFiles(ctx context.Context, ds *datasetRec) error {
	if err := p.applyPending(ctx, ds); err != nil {
		return err
	}
	if err := p.captureHead(ctx, ds); err != nil {
		return err
	}
	p.step("head captured")
	aside, err := os.MkdirTemp(filepath.Join(p.dir, "orphans"), ds.GUID.String()+"-")
	if err != nil {
		return err
	}
	change, err := p.copyHead(ctx, ds, aside)
	if err == nil {
		err = unix.Renameat2(unix.AT_FDCWD, aside, unix.AT_FDCWD, p.headDir(ds.GUID), unix.RENAME_EXCHANGE)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("replace files: %w", err), os.RemoveAll(aside))
	}
	p.step("head exchanged")
	p.tracker.forget(ds.GUID)
	p.log.Warn("files kept aside for their holders", "dataset", ds.Name, "dir", aside)
	return p.update(func(m meta) error {
		ds.Boot = ""
		return errors.Join(change.write(m.tx, ds.GUID), m.putDataset(ds))
	})
}

// captureHead stores the live files as the tree At.
func (p *pool) captureHead(ctx context.Context, ds *datasetRec) error {
	batch := p.store.NewBatch()
	live, err := p.walk(ctx, ds, batch, true)
	if err != nil {
		return errors.Join(err, batch.Close())
	}
	return p.commit(batch, func(m meta) error {
		return errors.Join(dropSubBucket(m.tx, bucketIndex, ds.GUID), m.setAt(ds, live.root))
	})
}

func (p *pool) copyHead(ctx context.Context, ds *datasetRec, to string) (*indexChange, error) {
	top, err := openTop(to)
	if err != nil {
		return nil, err
	}
	defer top.close()
	change, err := p.apply(ctx, ds, top, tree.Hash{}, ds.At, p.store.Object)
	return change, cmp.Or(err, p.syncFiles())
}

// SetRoot sets the owner, group and mode of the root directory of a mounted filesystem. An
// unprivileged process sets only the mode, because all files of this storage belong to its user.
func (h *Host) SetRoot(ctx context.Context, name string, want zfs.RootDir) (err error) {
	defer h.meter.Time(&ctx, "set_root", &err)()
	return h.withLock(ctx, "set root directory", name, func(p *pool, ds *datasetRec) error {
		if !p.isMounted(ds) {
			return zfs.ErrNotMounted
		}
		if readOnly, err := p.isReadOnly(ds); readOnly || err != nil {
			return cmp.Or(err, zfs.ErrReadOnly)
		}
		top, err := p.openHead(ds)
		if err != nil {
			return err
		}
		defer top.close()
		root := os.Geteuid() == 0
		if root {
			if err := top.f.Chown(int(want.UID), int(want.GID)); err != nil {
				return fmt.Errorf("change owner: %w", err)
			}
		}
		return top.chmod("", liveMode(want.Mode, root))
	})
}
