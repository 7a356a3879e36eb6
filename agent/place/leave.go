package place

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// The mountpoint of an unmounted member must take no files, because the next mount would hide them. So a member that is
// unmounted alone loses its mountpoint. But that changes its parent, which a promotion then has to send. A tree that
// leaves at once has read-only parents instead, and its mountpoints are removed when the parents are mounted again.

// leave implements Leave.
func (s *Store) leave(ctx context.Context, r Record) {
	table, _ := mounts.Current()
	m, _ := table.At(r.mountpoint())
	fellows := s.fellows(r.Place)
	if s.cfg.NoPaths || m.Type != "zfs" || m.Source != r.Dataset || len(fellows) >= maxLeaving {
		return
	}
	mounted := s.turns.mounts()
	fellows = slices.DeleteFunc(fellows, func(other Record) bool {
		return !slices.ContainsFunc(mounted, func(m zfs.Mounted) bool { return m.Dataset == other.Dataset })
	})
	pool, _, _ := strings.Cut(r.Dataset, "/")
	s.departures.join(ctx, pool+"/"+r.Tree, m, 1+len(fellows), s.unmountTogether)
}

// unmountTogether unmounts from the inside out, and skips the mounts that are in use. A detached clone of each mount
// postpones the wait for the disks until all have gone, so that they share it.
func (s *Store) unmountTogether(list []mounts.Mount) {
	var closing sync.WaitGroup
	defer closing.Wait()
	table, _ := mounts.Current()
	list = slices.DeleteFunc(list, func(m mounts.Mount) bool { now, _ := table.At(m.Dir); return now != m }) // a fence was quicker
	for _, m := range list {
		clone, err := unix.OpenTree(unix.AT_FDCWD, m.Dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_SYMLINK_NOFOLLOW)
		if err != nil { // as before Linux 5.2
			return
		}
		defer closing.Go(func() { _ = unix.Close(clone) })
	}
	nested := map[string]bool{}
	for _, r := range s.records() {
		nested[r.Dataset] = r.Nested
	}
	for _, m := range list {
		outermost := !slices.ContainsFunc(list, func(outer mounts.Mount) bool { return outer.ID == m.Parent })
		if outermost && unmountFrom(m, list, table) && nested[m.Source] {
			removeMountpoint(m.Dir)
		}
	}
}

// unmountFrom unmounts the listed mounts inside m, and then m. It reports whether m has gone.
func unmountFrom(m mounts.Mount, list []mounts.Mount, table mounts.Table) bool {
	inside := slices.DeleteFunc(slices.Clone(list), func(inner mounts.Mount) bool { return inner.Parent != m.ID })
	set := func(attr unix.MountAttr) error {
		return unix.MountSetattr(unix.AT_FDCWD, m.Dir, unix.AT_SYMLINK_NOFOLLOW, &attr)
	}
	others := slices.ContainsFunc(table, func(inner mounts.Mount) bool { // they stay, or removeMountpoints would miss them
		return inner.Parent == m.ID && (!slices.Contains(inside, inner) || !strings.HasPrefix(inner.Source, m.Source+"/"))
	})
	// This fails while a file is open for writing, and before Linux 5.12. If the helper dies now, ZFS reports the
	// dataset as read-only, and its worker corrects that.
	shut := len(inside) > 0 && !others && strings.HasPrefix(m.Options, "rw") && set(unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}) == nil
	var kept []string
	for _, inner := range inside {
		if gone := unmountFrom(inner, list, table); gone && shut {
			kept = append(kept, inner.Dir)
		} else if gone {
			removeMountpoint(inner.Dir)
		}
	}
	gone := unix.Unmount(m.Dir, unix.UMOUNT_NOFOLLOW) == nil
	if !gone && shut && set(unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}) == nil {
		for _, dir := range kept {
			removeMountpoint(dir)
		}
	}
	return gone
}

// mountAhead is mountBeneath, and then removes the mountpoints of the members inside, which wait for that.
func (s *Store) mountAhead(ctx context.Context, r Record, nested bool, list []zfs.Dataset) error {
	s.mounting.Store(r.Dataset, true)
	defer s.turns.announce(r.Dataset)
	defer s.mounting.Delete(r.Dataset)
	err := s.mountBeneath(ctx, r, nested, list)
	if err == nil && !list[0].Mounted {
		s.removeMountpoints(list)
	}
	return err
}

// firstMounting returns the dataset of a record that is in mountAhead, or "".
func (s *Store) firstMounting(records []Record) string {
	for _, r := range records {
		if _, ok := s.mounting.Load(r.Dataset); ok {
			return r.Dataset
		}
	}
	return ""
}

// roomForMountpoints is the free space of a parent with which its members can certainly make their mountpoints again.
const roomForMountpoints = 16 << 20

// removeMountpoints removes those of the members in list[0], which has just been mounted.
func (s *Store) removeMountpoints(list []zfs.Dataset) {
	var fs unix.Statfs_t
	if len(list) == 1 || s.cfg.NoPaths || !zfs.KernelModule() || unix.Statfs(list[0].Mountpoint, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < roomForMountpoints {
		return
	}
	members := s.byDataset()
	for _, d := range list[1:] {
		if members[d.Name] && !d.Mounted && strings.HasPrefix(d.Mountpoint, list[0].Mountpoint+"/") {
			removeMountpoint(d.Mountpoint)
		}
	}
}

// removeMountpoint removes a directory if it is empty. It follows no link, which a client may have planted. It opens
// nothing, because a process that starts meanwhile would inherit the descriptor, and keep the parent busy for a moment.
func removeMountpoint(dir string) {
	if at, _ := filepath.EvalSymlinks(dir); at == dir {
		_ = unix.Rmdir(dir)
	}
}
