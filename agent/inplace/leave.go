package inplace

import (
	"context"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// A member's mountpoint is never removed: Linux would detach the member in all other mount namespaces, and a parent at
// its quota could not make the directory again. While a tree leaves at once, its parents are read-only, so that no
// file lands in an uncovered mountpoint.

// leave implements Leave.
func (s *Store) leave(ctx context.Context, r Record) {
	table, _ := mounts.Current()
	m, _ := table.At(r.mountpoint())
	if s.cfg.NoPaths || m.Type != "zfs" || m.Source != r.Dataset {
		return
	}
	fellows := s.fellows(r.Place)
	if len(fellows) >= maxLeaving {
		return
	}
	mounted := s.turns.mounts()
	fellows = slices.DeleteFunc(fellows, func(other Record) bool {
		return !slices.ContainsFunc(mounted, func(m zfs.Mounted) bool { return m.Dataset == other.Dataset })
	})
	pool, _, _ := strings.Cut(r.Dataset, "/")
	s.departures.join(ctx, pool+"/"+r.Tree, m, 1+len(fellows), unmountTogether)
}

// unmountTogether unmounts from the inside out, and skips the mounts that are in use. A detached clone of each mount
// postpones the wait for the disks until all have gone, so that they share it.
func unmountTogether(list []mounts.Mount) {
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
	for _, m := range list {
		outermost := !slices.ContainsFunc(list, func(outer mounts.Mount) bool { return outer.ID == m.Parent })
		if outermost {
			unmountFrom(m, list, table)
		}
	}
}

// unmountFrom unmounts the listed mounts inside m, and then m.
func unmountFrom(m mounts.Mount, list []mounts.Mount, table mounts.Table) {
	inside := slices.DeleteFunc(slices.Clone(list), func(inner mounts.Mount) bool { return inner.Parent != m.ID })
	set := func(attr unix.MountAttr) error {
		return unix.MountSetattr(unix.AT_FDCWD, m.Dir, unix.AT_SYMLINK_NOFOLLOW, &attr)
	}
	stays := slices.ContainsFunc(table, func(inner mounts.Mount) bool { return inner.Parent == m.ID && !slices.Contains(inside, inner) })
	// This fails while a file is open for writing, and before Linux 5.12. If the helper dies now, ZFS reports the
	// dataset as read-only, and its worker corrects that.
	shut := len(inside) > 0 && !stays && strings.HasPrefix(m.Options, "rw") && set(unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}) == nil
	for _, inner := range inside {
		unmountFrom(inner, list, table)
	}
	if unix.Unmount(m.Dir, unix.UMOUNT_NOFOLLOW) != nil && shut {
		_ = set(unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}) // otherwise its worker corrects it
	}
}
