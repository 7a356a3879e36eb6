package inplace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// The datasets of a tree are mounted from the outside in, and unmounted from the inside out.

const (
	// waitTime is how long a task waits for other members, and waitPause the pause between two looks.
	waitTime  = 3 * time.Second
	waitPause = 100 * time.Millisecond
)

// mountLister is an Engine without paths whose mounts nest all the same. They are not in the kernel's table.
type mountLister interface {
	Mounts() []zfs.Mounted
}

// mountTable returns the function that lists the engine's mounts, or nil if they need no order.
func (s *Store) mountTable() func() []zfs.Mounted {
	if !s.cfg.NoPaths {
		return s.turns.mounts
	}
	if engine, ok := s.cfg.Engine.(mountLister); ok {
		return engine.Mounts
	}
	return nil
}

// await waits until blocker returns no dataset. state is the one that the dataset has yet to reach.
func (s *Store) await(ctx context.Context, state string, blocker func([]zfs.Mounted) string) error {
	table := s.mountTable()
	for end := time.Now().Add(waitTime); table != nil; {
		name := blocker(table())
		if name == "" {
			break
		}
		if time.Now().After(end) {
			return refusef("it waits until %s is %s", name, state)
		}
		if s.turns.await(ctx, name) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// firstUnmounted returns the dataset of a record at whose mountpoint nothing is mounted, or "".
func firstUnmounted(records []Record, mounts []zfs.Mounted) string {
	dirs := map[string]bool{"": true}
	for _, m := range mounts {
		dirs[m.Dir], dirs[m.Dataset] = true, true
	}
	for _, r := range records {
		if !dirs[r.mountpoint()] && !dirs[r.Dataset] {
			return r.Dataset
		}
	}
	return ""
}

// awaitMounts implements AwaitMounts. The record of an orphan may have outlived its dataset.
func (s *Store) awaitMounts(ctx context.Context, p Place) error {
	fellows := s.fellows(p)
	for {
		var last string
		err := s.await(ctx, "mounted", func(mounts []zfs.Mounted) string {
			last = firstUnmounted(fellows, mounts)
			return last
		})
		if err == nil {
			return nil
		}
		if _, missing := s.cfg.Engine.Datasets(ctx, last); !errors.Is(missing, zfs.ErrNotExist) {
			return err
		}
		fellows = slices.DeleteFunc(fellows, func(r Record) bool { return r.Dataset == last })
	}
}

// linkFreeMounter is an Engine whose datasets can have mountpoints inside each other.
type linkFreeMounter interface {
	MountWithoutLinks(ctx context.Context, d zfs.Dataset) error
}

func (s *Store) mountDataset(ctx context.Context, d zfs.Dataset, nested bool) error {
	defer s.turns.announce(d.Name)
	if engine, ok := s.cfg.Engine.(linkFreeMounter); ok && nested && !d.Mounted {
		return engine.MountWithoutLinks(ctx, d)
	} else if ok && nested {
		return nil
	}
	return s.cfg.Engine.Mount(ctx, d.Name)
}

// claimed returns a member's dataset and the file systems below it. It fails unless that is the one that was
// claimed, with a mountpoint that was granted.
func (s *Store) claimed(ctx context.Context, r Record) ([]zfs.Dataset, error) {
	list, err := s.cfg.Engine.Datasets(ctx, r.Dataset)
	if err == nil && (len(list) == 0 || list[0].GUID != r.GUID || !s.cfg.NoPaths && list[0].Mountpoint != r.Path && list[0].Mountpoint != r.Found) {
		err = fmt.Errorf("%s has changed since it was claimed: %w", r.Dataset, zfs.ErrNotExist)
	}
	return list, err
}

// mountable is claimed for a dataset that is about to be mounted. A tree on the kernel's ZFS is listed only once.
func (s *Store) mountable(ctx context.Context, r Record) ([]zfs.Dataset, error) {
	if list := s.turns.inherit(r.Dataset); len(list) > 0 && list[0].GUID == r.GUID && list[0].Mountpoint == r.mountpoint() {
		return list, nil
	}
	list, err := s.claimed(ctx, r)
	switch {
	case err != nil || s.cfg.NoPaths:
	case list[0].Mountpoint != r.mountpoint():
		err = fmt.Errorf("%s has inherited another mountpoint: %w", r.Dataset, zfs.ErrNotExist)
	case zfs.KernelModule() && !list[0].Mounted && !slices.ContainsFunc(list, func(d zfs.Dataset) bool { return d.Encrypted && !d.KeyLoaded }):
		s.turns.handDown(listing{slices.Clone(list), time.Now()})
	}
	return list, err
}

func (s *Store) mount(ctx context.Context, r Record) error {
	above := s.enclosing(r.Place, r.mountpoint())
	blocker := func(mounts []zfs.Mounted) string { return firstUnmounted(above, mounts) }
	if err := s.await(ctx, "mounted", blocker); err != nil {
		return err
	}
	list, err := s.mountable(ctx, r)
	if err != nil {
		return err
	}
	coverAgain := uncoverAwhile(r)
	if err := s.mountBeneath(ctx, r, r.Nested || len(above) > 0, list); err != nil {
		coverAgain()
		return err
	}
	return s.mountAutomatic(ctx, r, list[1:])
}

// mountAutomatic mounts the datasets below a member that ZFS would have mounted at boot, if the member had been
// mounted then. A member with canmount=on is one of them: it is being given back, and its worker may be done.
func (s *Store) mountAutomatic(ctx context.Context, r Record, below []zfs.Dataset) (err error) {
	members := s.byDataset()
	for i, d := range below {
		if d.CanMount != "on" && !isDeferred(d) {
			continue
		}
		delete(members, d.Name)
		if !d.Mounted && d.Mountpoint != "" && (!d.Encrypted || d.KeyLoaded) && nearest(members, d.Name) == r.Dataset {
			err = errors.Join(err, s.mountBeneath(ctx, Record{Dataset: d.Name, Path: d.Mountpoint, Nested: true}, true, below[i:]))
		}
	}
	return err
}

// mountBeneath mounts list[0], the dataset of r. It first unmounts the listed datasets inside its mountpoint,
// which would block the mount or be hidden by it: at boot ZFS mounts those that are no members, and zfs-fuse
// mounts children after their parent's remount has failed. Members are mounted again by their workers.
func (s *Store) mountBeneath(ctx context.Context, r Record, nested bool, list []zfs.Dataset) error {
	for i := len(list) - 1; i > 0 && !list[0].Mounted; i-- {
		if d := &list[i]; d.Mounted && strings.HasPrefix(d.Mountpoint, r.mountpoint()+"/") {
			if err := s.unmountInner(ctx, *d); err != nil {
				return err
			}
			d.Mounted = false
		}
	}
	if !list[0].Mounted && !s.cfg.NoPaths && !(nested && zfs.KernelModule()) { // reading the directory would change its parent
		s.sweepBelow(r, nested)
	}
	return s.mountDataset(ctx, list[0], nested)
}

// sweepBelow removes the empty directories inside the mountpoint of a record. ZFS leaves them when it
// mounts a child by itself, and zfs-fuse then refuses to mount the parent.
func (s *Store) sweepBelow(r Record, nested bool) {
	top, err := os.OpenRoot(r.mountpoint())
	if err != nil {
		return
	}
	defer top.Close() //nolint:errcheck // it was not written
	var outside syscall.Stat_t
	if syscall.Stat(path.Dir(top.Name()), &outside) != nil || nested && !isAtItsName(top) {
		return
	}
	var dirs []string
	_ = fs.WalkDir(top.FS(), ".", func(dir string, e fs.DirEntry, err error) error { // the mount reports the remains
		info, unseen := top.Lstat(dir)
		if err != nil || unseen != nil || !e.IsDir() || info.Sys().(*syscall.Stat_t).Dev != outside.Dev {
			dirs = nil
			return fs.SkipAll
		}
		dirs = append(dirs, dir)
		return nil
	})
	if len(dirs) > 1 {
		s.reseal(r, Record{})
		defer s.reseal(Record{}, r)
		for _, dir := range slices.Backward(dirs[1:]) {
			_ = top.Remove(dir)
		}
	}
}

// isAtItsName reports whether a directory was reached without a link, which a client may have planted.
func isAtItsName(dir *os.Root) bool {
	f, err := dir.Open(".")
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // it was not written
	at, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd()))
	return err == nil && at == dir.Name()
}

func (s *Store) byDataset() map[string]bool {
	names := map[string]bool{}
	for _, r := range s.records() {
		names[r.Dataset] = true
	}
	return names
}

// nearest returns the dataset itself or its nearest parent that is among the names, or ".".
func nearest(names map[string]bool, dataset string) string {
	for dataset != "." && !names[dataset] {
		dataset = path.Dir(dataset)
	}
	return dataset
}

// mountOnce implements Replay. The directories that the mount needs inside a member that is not mounted
// exist only for that moment.
func (s *Store) mountOnce(ctx context.Context, r Record) error {
	s.replay.Lock()
	defer s.replay.Unlock()
	list, err := s.claimed(ctx, r)
	if err != nil {
		return err
	}
	dir, mounts := list[0].Mountpoint, zfs.Mounts()
	defer uncoverAwhile(r)()
	above := s.enclosing(r.Place, dir)
	for _, outer := range above {
		if !s.cfg.NoPaths && firstUnmounted([]Record{outer}, mounts) != "" {
			defer uncoverAwhile(outer)()
			s.reseal(outer, Record{})
			defer s.reseal(Record{}, outer)
			defer removeEmpty(dir, outer.mountpoint())
		}
	}
	if err := s.mountBeneath(ctx, r, r.Nested || len(above) > 0, list); err != nil {
		return err
	}
	if slices.ContainsFunc(list[1:], func(d zfs.Dataset) bool { return d.Mounted }) {
		unmountAlone(r.Dataset)
	}
	return s.cfg.Engine.Unmount(ctx, r.Dataset, false)
}

// removeEmpty removes dir and its parents below top, as far as they are empty directories.
func removeEmpty(dir, top string) {
	for ; strings.HasPrefix(dir, top+"/"); dir = path.Dir(dir) {
		_ = syscall.Rmdir(dir) // zfs unmount may have removed it
	}
}

func (s *Store) clear(ctx context.Context, r Record) (err error) {
	members := s.byDataset()
	inside := func(mounts []zfs.Mounted) []zfs.Mounted {
		at := ""
		for _, m := range mounts {
			if m.Dataset == r.Dataset {
				at = m.Dir
			}
		}
		return slices.DeleteFunc(slices.Clone(mounts), func(m zfs.Mounted) bool {
			return !strings.HasPrefix(m.Dataset, r.Dataset+"/") && (at == "" || !members[m.Dataset] || !strings.HasPrefix(m.Dir, at+"/"))
		})
	}
	var rest []zfs.Mounted
	err = s.await(ctx, "unmounted", func(mounts []zfs.Mounted) string {
		rest = inside(mounts)
		if i := slices.IndexFunc(rest, func(m zfs.Mounted) bool { return members[m.Dataset] }); i >= 0 {
			return rest[i].Dataset
		}
		return ""
	})
	spared := false
	for _, m := range rest {
		if err != nil || strings.Contains(m.Dataset, "@") { // a snapshot goes with its dataset
			continue
		}
		if !within(m.Dir, r.mountpoint()) && s.isSpared(ctx, m.Dataset) {
			spared = true
			continue
		}
		// ZFS cannot unmount a legacy mount, which is in the way only inside the member.
		if err = s.cfg.Engine.Unmount(ctx, m.Dataset, false); err != nil && !within(m.Dir, r.mountpoint()) {
			if f, _ := s.find(ctx, m.Dataset); f.exists && f.mountpoint == "" {
				err = nil
			}
		}
	}
	if err == nil && spared {
		unmountAlone(r.Dataset)
	} else if err == nil && !s.cfg.NoPaths {
		unmountDirectly(r)
	}
	s.turns.announce(r.Dataset)
	return err
}

// unmountDirectly unmounts a member of the kernel's ZFS without a process. zfs unmount would read all exports again.
func unmountDirectly(r Record) {
	table, _ := mounts.Current()
	if m, _ := table.At(r.mountpoint()); m.Type == "zfs" && m.Source == r.Dataset {
		_ = unix.Unmount(m.Dir, unix.UMOUNT_NOFOLLOW) // zfs unmount reports a failure
	}
}
