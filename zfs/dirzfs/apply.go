package dirzfs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"tarn/zfs/dirzfs/internal/tree"
)

// applier changes the live files of a dataset from one tree to another. Every step is idempotent,
// because after a crash the same apply runs again.
type applier struct {
	p    *pool
	ds   *datasetRec
	top  *dir
	tmp  *dir // on the same file system, but not reachable by clients
	from tree.Getter
	to   tree.Getter
	root bool // the process runs as root

	mu    sync.Mutex
	index indexChange
}

// apply changes the files of dataset ds below top from the tree from to the tree to. It returns the
// resulting changes to the index.
func (p *pool) apply(ctx context.Context, ds *datasetRec, top *dir, from, to tree.Hash, getFrom tree.Getter) (*indexChange, error) {
	tmp, err := openTop(filepath.Join(p.dir, "tmp"))
	if err != nil {
		return nil, err
	}
	defer tmp.close()
	a := &applier{p: p, ds: ds, top: top, tmp: tmp, from: getFrom, to: p.store.Object, root: os.Geteuid() == 0}
	if err := a.run(ctx, from, to); err != nil {
		return nil, fmt.Errorf("apply snapshot to %s: %w", ds.Name, err)
	}
	return &a.index, a.awaitClock(ctx)
}

func (a *applier) run(ctx context.Context, from, to tree.Hash) error {
	if from == to {
		return nil
	}
	old, err := tree.Root(from, a.from)
	if err != nil {
		return err
	}
	e, err := tree.Root(to, a.to)
	if err != nil {
		return err
	}
	if err := a.dir(ctx, a.top, old.Child, &e); err != nil {
		return err
	}
	return a.remember(a.top, "", &e)
}

// awaitClock handles the new signatures that are too recent to be trusted (see granularity). If their
// files are large, it waits until they can be trusted. Otherwise it drops them, and the files are read
// again later.
func (a *applier) awaitClock(ctx context.Context) error {
	const worthWaiting = 4 << 20
	var young []string
	var size uint64
	for k, s := range a.index.put {
		if ctime := int64(binary.BigEndian.Uint64(s[24:])); ctime+granularity > time.Now().UnixNano() {
			young, size = append(young, k), size+binary.BigEndian.Uint64(s[8:])
		}
	}
	if size >= worthWaiting {
		select {
		case <-time.After(granularity):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for _, k := range young {
		delete(a.index.put, k)
		a.index.drop = append(a.index.drop, []byte(k)) // the previous signature describes other content
	}
	return nil
}

// dir updates directory d to match e. from is the hash of its current entries.
func (a *applier) dir(ctx context.Context, d *dir, from tree.Hash, e *tree.Entry) error {
	if from != e.Child {
		if err := a.entries(ctx, d, from, e.Child); err != nil {
			return err
		}
	}
	return a.metadata(d, "", e)
}

func (a *applier) entries(ctx context.Context, d *dir, from, to tree.Hash) error {
	if !a.root { // an unprivileged process needs write permission, whatever the final mode
		if err := d.chmod("", 0o700); err != nil {
			return err
		}
	}
	before, err := byName(from, a.from)
	if err != nil {
		return err
	}
	want, err := tree.ReadDir(to, a.to)
	if err != nil {
		return err
	}
	if err := a.removeOld(d, before, want); err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.NumCPU())
	for i := range want {
		e, old := &want[i], before[want[i].Name]
		if old != nil && reflect.DeepEqual(*old, *e) {
			continue
		}
		work := func() error {
			if err := gctx.Err(); err != nil {
				return err
			}
			if err := a.change(gctx, d, old, e); err != nil {
				return err
			}
			return a.remember(d, e.Name, e)
		}
		if e.Kind != tree.Dir && e.Link == "" {
			g.Go(work)
			continue
		}
		if err := work(); err != nil { // not in parallel: later names may be hard links to this one
			return errors.Join(err, g.Wait())
		}
	}
	return g.Wait()
}

// removeOld removes the entries that are not in want, and those that change from or to a directory.
func (a *applier) removeOld(d *dir, before map[string]*tree.Entry, want []tree.Entry) error {
	gone := maps.Clone(before)
	for i := range want {
		if b := before[want[i].Name]; b != nil && (b.Kind == tree.Dir) == (want[i].Kind == tree.Dir) {
			delete(gone, b.Name)
		}
	}
	for name, b := range gone {
		if err := d.removeAll(name); err != nil {
			return err
		}
		a.mu.Lock()
		a.index.remove(d, name, b)
		a.mu.Unlock()
	}
	return nil
}

// change updates one node from old, which may be nil, to e.
func (a *applier) change(ctx context.Context, d *dir, old, e *tree.Entry) error {
	switch {
	case e.Kind == tree.Dir:
		sub, err := a.openOrMake(d, e.Name)
		if err != nil {
			return err
		}
		defer sub.close()
		var child tree.Hash
		if old != nil {
			child = old.Child
		}
		return a.dir(ctx, sub, child, e)
	case e.Link != "" && e.Link != d.path(e.Name) && a.link(d, e) == nil:
		return nil
	case old != nil && sameContent(old, e):
		return a.metadata(d, e.Name, e)
	case e.Kind == tree.File:
		return a.file(ctx, d, old, e)
	case !a.root && (e.Kind == tree.CharDevice || e.Kind == tree.BlockDevice):
		return nil // an unprivileged process cannot create devices; the walk allows for that
	}
	return a.replace(d, e, func(name string) error {
		kind := map[tree.Kind]uint32{tree.Fifo: unix.S_IFIFO, tree.CharDevice: unix.S_IFCHR, tree.BlockDevice: unix.S_IFBLK}[e.Kind]
		if e.Kind == tree.Symlink {
			return unix.Symlinkat(e.Target, a.tmp.fd(), name)
		}
		return unix.Mknodat(a.tmp.fd(), name, kind|0o600, int(e.Rdev))
	})
}

func (a *applier) openOrMake(d *dir, name string) (*dir, error) {
	err := unix.Mkdirat(d.fd(), name, 0o700)
	if errors.Is(err, unix.EEXIST) {
		if st, statErr := d.stat(name); statErr == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR {
			err = cmp.Or(d.removeAll(name), unix.Mkdirat(d.fd(), name, 0o700))
		}
	}
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &os.PathError{Op: "mkdir", Path: d.path(name), Err: err}
	}
	return d.openDir(name)
}

// sameContent reports whether two entries differ at most in metadata. It is always false for a
// symlink, which is cheaper to recreate.
func sameContent(old, e *tree.Entry) bool {
	return old.Kind == e.Kind && e.Kind != tree.Symlink && old.Size == e.Size && old.Link == e.Link && old.Rdev == e.Rdev &&
		reflect.DeepEqual(old.Refs, e.Refs) && reflect.DeepEqual(old.Lists, e.Lists)
}

// replace creates a node in the temporary directory and renames it into place when it is complete.
func (a *applier) replace(d *dir, e *tree.Entry, make func(name string) error) error {
	name := a.tempName()
	err := make(name)
	if err == nil {
		err = a.metadata(a.tmp, name, e)
	}
	if err == nil {
		err = unix.Renameat(a.tmp.fd(), name, d.fd(), e.Name)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("make %s: %w", d.path(e.Name), err), a.tmp.removeAll(name)) // free its space, in case the disk is full
	}
	return nil
}

func (a *applier) tempName() string { return fmt.Sprint(a.p.serial.Add(1)) }

// link creates a hard link to the already complete file e.Link. It fails if that file is missing, is a
// directory, or has too many links. The caller then writes the content, which every entry carries.
func (a *applier) link(d *dir, e *tree.Entry) error {
	name := a.tempName()
	err := a.top.at(e.Link, func(parent *dir, base string) error {
		return unix.Linkat(parent.fd(), base, a.tmp.fd(), name, 0)
	})
	if err == nil {
		err = unix.Renameat(a.tmp.fd(), name, d.fd(), e.Name)
	}
	return errors.Join(err, a.tmp.removeAll(name)) // rename leaves both names if they are links to the same file
}

// patchInPlace is the size from which a file is modified in place, because rewriting it would make
// every increment cost its whole size. Readers may see such a change half done, as they may on the
// source.
const patchInPlace = 64 << 20

// file writes a regular file's content and metadata.
func (a *applier) file(ctx context.Context, d *dir, old, e *tree.Entry) error {
	if old != nil && old.Kind == tree.File && old.Link == e.Link && e.Size >= patchInPlace {
		if f, err := d.open(e.Name, unix.O_WRONLY); err == nil {
			if err := errors.Join(a.write(ctx, f, e, old), f.Close()); err != nil {
				return err
			}
			return a.metadata(d, e.Name, e)
		}
	}
	return a.replace(d, e, func(name string) error {
		fd, err := unix.Openat(a.tmp.fd(), name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return err
		}
		f := os.NewFile(uintptr(fd), name)
		return errors.Join(a.write(ctx, f, e, nil), f.Close())
	})
}

// write writes the chunks of e to f. If old is not nil, it skips the chunks that are the same in old.
// Zero blocks become holes.
func (a *applier) write(ctx context.Context, f *os.File, e, old *tree.Entry) error {
	if err := f.Truncate(e.Size); err != nil {
		return err
	}
	buf := chunkBuffers.Get().(*[]byte)
	defer chunkBuffers.Put(buf)
	return e.Runs(a.to, func(run tree.Run) (err error) {
		var have []tree.Ref
		if old != nil && !e.SameRun(run.First, old) {
			have, err = old.RefsAt(run.First, a.from)
		}
		if err != nil || run.Hole && len(have) == 0 || old != nil && e.SameRun(run.First, old) {
			return cmp.Or(err, ctx.Err())
		}
		for i, r := range run.Refs {
			if i < len(have) && have[i] == r {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := a.writeChunk(f, e.Size, run.First+i, r, i < len(have), *buf); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeChunk writes chunk n of a file of size bytes. over is true if it overwrites existing data, so
// that zero blocks cannot be skipped.
func (a *applier) writeChunk(f *os.File, size int64, n int, r tree.Ref, over bool, buf []byte) error {
	off, length := int64(n)*tree.ChunkSize, tree.ChunkLen(size, n)
	data := buf[:length]
	if r.Hash.IsZero() {
		clear(data)
	} else {
		var err error
		if data, err = a.p.store.Chunk(r.Hash, buf); err != nil {
			return err
		}
		if len(data) != length {
			return errors.New("chunk of the wrong length")
		}
	}
	if over || !r.Zeros && !r.Hash.IsZero() {
		_, err := f.WriteAt(data, off)
		return err
	}
	for block := range slices.Chunk(data, tree.BlockSize) {
		if all, _ := zeros(block); !all {
			if _, err := f.WriteAt(block, off); err != nil {
				return err
			}
		}
		off += int64(len(block))
	}
	return nil
}

// metadata sets a node's extended attributes, owner, mtime and mode. The name "" means d itself.
func (a *applier) metadata(d *dir, name string, e *tree.Entry) error {
	if err := a.setXattrs(d, name, e); err != nil {
		return err
	}
	if a.root {
		if err := unix.Fchownat(d.fd(), name, int(e.UID), int(e.GID), unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH); err != nil {
			return fmt.Errorf("change owner of %s: %w", d.path(name), err)
		}
	}
	// Set the time before the mode, which may remove the directory's search permission.
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, unix.NsecToTimespec(e.MTime)}
	if err := unix.UtimesNanoAt(d.fd(), cmp.Or(name, "."), times, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return fmt.Errorf("set time of %s: %w", d.path(name), err)
	}
	if e.Kind == tree.Symlink {
		return nil
	}
	return d.chmod(name, liveMode(e.Mode, a.root))
}

// remember adds a node's signature to the index. If its mtime or size shows that another process has
// modified it meanwhile, it drops the signature instead.
func (a *applier) remember(d *dir, name string, e *tree.Entry) error {
	st, err := d.stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a device that an unprivileged process did not create
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if st.Mtim.Nano() == e.MTime && (e.Kind != tree.File || st.Size == e.Size) {
		a.index.set(d, name, signatureOf(&st))
	} else {
		a.index.forget(d, name)
	}
	return err
}
