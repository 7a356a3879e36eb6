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

// fenceFile names the GUID of a mounted dataset for Fence, which cannot open the
// database.
func fenceFile(poolDir, dataset string) string {
	return filepath.Join(poolDir, "fence", strings.ReplaceAll(dataset, "/", "%"))
}

// Fence makes a dataset unreachable without the help of the process that has the
// pool open, which may be stopped: it moves the files away from the mountpoint, in
// one rename, and is idempotent. Handles that are open keep working on the files
// until Unmount replaces them. It takes no lock; a Mount running at the same time
// may come after it.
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
	// Any other name would be taken for a file system whose files are away already.
	if n, err := strconv.ParseUint(string(id), 10, 64); err != nil || n == 0 {
		if _, err := os.Lstat(mountpoint); errors.Is(err, fs.ErrNotExist) {
			return nil // not mounted, whatever its GUID is
		}
		return fail("fence", dataset, fmt.Errorf("%w: %s has %q, no GUID: stop the agent, move %s away, start the agent",
			zfs.ErrInvalid, fenceFile(poolDir, dataset), id, mountpoint))
	}
	err = move(mountpoint, filepath.Join(poolDir, "heads", string(id)))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
		return nil // not mounted: its files are away already
	}
	return fail("fence", dataset, err)
}

// move renames a directory onto nothing. Its parent changes with it, for which an ordinary
// user needs the right to write to it.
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

// Mount makes a filesystem's files reachable at its mountpoint.
func (h *Host) Mount(ctx context.Context, name string) (err error) {
	defer h.meter.Time(&ctx, "mount", &err)()
	return h.on(ctx, "mount", name, func(p *pool) error { return p.mount(ctx, name) })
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
	if err := p.settle(ctx, ds); err != nil {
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
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) { // an empty parent of old mounts
		return fmt.Errorf("%w: mountpoint %s: %w", zfs.ErrBusy, target, err)
	}
	p.quiet.setFree(ds.GUID, false)
	p.step("before mount")
	err := move(p.headDir(ds.GUID), target)
	p.step("mounted")
	return err
}

// Unmount ends reachability first, by moving the files away, and then looks for
// processes that still have some open. Without force they make it fail with
// ErrBusy, and the files return. With force they keep the old files, aside in the
// pool's orphans directory, and the dataset gets a copy that they cannot reach.
//
// Holders are looked for in /proc: an ordinary user sees only processes of its own.
func (h *Host) Unmount(ctx context.Context, name string, force bool) (err error) {
	defer h.meter.Time(&ctx, "unmount", &err)()
	return h.locked(ctx, "unmount", name, func(p *pool, ds *datasetRec) error { return p.unmountLocked(ctx, ds, force) })
}

func (p *pool) unmountLocked(ctx context.Context, ds *datasetRec, force bool) error {
	_, mounted, err := p.findHead(ds)
	if err != nil || !mounted && p.quiet.isFree(ds.GUID) {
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
			return err // fenced, and it stays so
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
	p.quiet.setFree(ds.GUID, true)
	return nil
}

// holders lists the processes that have something of a tree open, mapped, or as working or
// root directory. The kernel shows the present and real path of an open file, so the tree is
// found wherever it has been moved to.
func (p *pool) holders(ctx context.Context, dir string) ([]string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	return p.users.Of(ctx, dir)
}

// moveToHead also removes the empty directories above the former mountpoint.
func (p *pool) moveToHead(ds *datasetRec) error {
	err := move(p.mountDir(ds.Name), p.headDir(ds.GUID))
	if err != nil && !isDir(p.headDir(ds.GUID)) { // otherwise a fence was faster
		return err
	}
	p.mounts.Lock()
	defer p.mounts.Unlock()
	for at := parentOf(ds.Name); at != "" && os.Remove(p.mountDir(at)) == nil; {
		at = parentOf(at)
	}
	return nil
}

// replaceFiles gives the dataset a copy of its files, in one exchange, and leaves
// the originals to those who have them open.
func (p *pool) replaceFiles(ctx context.Context, ds *datasetRec) error {
	if err := p.settle(ctx, ds); err != nil {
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
	p.quiet.forget(ds.GUID)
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

// SetRoot gives the root directory of a mounted filesystem its owner, group and mode. An
// ordinary user can only set the mode: all files of this storage are that user's.
func (h *Host) SetRoot(ctx context.Context, name string, want zfs.RootDir) (err error) {
	defer h.meter.Time(&ctx, "set_root", &err)()
	return h.locked(ctx, "set root directory", name, func(p *pool, ds *datasetRec) error {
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
