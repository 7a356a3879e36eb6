package inplace

import (
	"context"
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/display"
	"tarn/internal/mountpoint"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// As with plain ZFS, the mountpoint of a member takes files while the member is not mounted. So it does from an NFS client
// or a container that sees only the parent. The member's mount then hides them. zfs-fuse refuses such a mount.

// checkHidden implements CheckHidden. A search can hang with its pool, so the caller does not wait for long.
func (s *Store) checkHidden(ctx context.Context, p Place) error {
	if s.cfg.NoPaths {
		return nil
	}
	if _, runs := s.searching.LoadOrStore(p.Dataset, true); runs {
		return fmt.Errorf("an earlier search of %s has not ended: %w", p.Dataset, zfs.ErrBusy)
	}
	p.Replica = "" // its own mount counts, too
	found := make(chan error, 1)
	go func() {
		err := findHidden(s.fellows(p))
		s.searching.Delete(p.Dataset)
		found <- err
	}()
	ctx, cancel := context.WithTimeout(ctx, waitTime)
	defer cancel()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-found:
		return err
	}
}

// findHidden returns a Refusal for the first member in the table of mounts that hides a file of another dataset.
func findHidden(members []Record) error {
	table, _ := mounts.Current() // an unreadable table has no mounts
	nested := map[string]string{}
	for _, r := range members {
		if r.Nested {
			nested[r.Dataset] = r.mountpoint()
		}
	}
	for _, m := range table {
		if nested[m.Source] != m.Dir {
			continue
		}
		parent := table.ParentOf(m)
		if parent.Type != "zfs" || parent.Device == m.Device { // a bind mount on itself hides nothing
			continue
		}
		if file := hiddenBy(m, parent); file != "" {
			return refusef("The mount of %s hides %q in %s. On that host, run `mkdir -p /run/hidden && mount --bind %s /run/hidden`, "+
				"move the files out of %q, and run `umount /run/hidden`.",
				m.Source, path.Join(parent.Dir, file), parent.Source, display.ShellWord(parent.Dir), path.Join("/run/hidden", below(m, parent)))
		}
	}
	return nil
}

// below returns the mountpoint of m relative to that of its parent.
func below(m, parent mounts.Mount) string {
	return path.Join(".", strings.TrimPrefix(m.Dir, parent.Dir))
}

// hiddenBy returns a file below the mountpoint of m, relative to that of its parent, or "".
func hiddenBy(m, parent mounts.Mount) string {
	// A copy of the parent's mount has nothing mounted on it.
	clone, err := unix.OpenTree(unix.AT_FDCWD, parent.Dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return ""
	}
	defer unix.Close(clone)
	link := fmt.Sprint("/proc/self/fd/", clone)
	if device, _ := zfs.DeviceOf(link); device != parent.Device { // it was unmounted or replaced meanwhile
		return ""
	}
	top, err := os.OpenRoot(link)
	if err != nil {
		return ""
	}
	defer top.Close() //nolint:errcheck // it was not written
	return mountpoint.FirstFile(top, below(m, parent))
}
