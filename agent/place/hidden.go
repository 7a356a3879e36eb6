package place

import (
	"context"
	"fmt"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/display"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// As with plain ZFS, the mountpoint of a member takes files while the member is not mounted. So it does from an NFS client
// or a container that sees only the parent. The member's mount then hides them. zfs-fuse refuses such a mount.

// A search reads at most searchWidth entries of a directory, and goes searchDepth directories deep.
const (
	searchWidth = 16
	searchDepth = 4
)

// checkHidden implements CheckHidden. A search can hang with its pool, so the caller does not wait for long.
func (s *Store) checkHidden(ctx context.Context, p Place) error {
	if s.cfg.NoPaths {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, waitTime)
	defer cancel()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case result := <-s.searches.DoChan(p.Dataset+" "+p.Tree, func() (any, error) { return nil, findHidden(s.fellows(p)) }):
		return result.Err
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
		if parent.Type != "zfs" {
			continue
		}
		if file := hiddenBy(m, parent); file != "" {
			return refusef("The mount of %s hides %q in %s. To move such files away, run `mount --bind %s /mnt` on that host, look into %q, and run `umount /mnt`.",
				m.Source, path.Join(parent.Dir, file), parent.Source, display.ShellWord(parent.Dir), path.Join("/mnt", below(m, parent)))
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
	return firstFile(top, below(m, parent), searchDepth)
}

// firstFile returns a file below dir, or "". Empty directories do not count: ZFS leaves them when it mounts a child
// before its parent.
func firstFile(top *os.Root, dir string, depth int) string {
	f, err := top.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME, 0) // a new access time would have to be sent
	if err != nil {
		return ""
	}
	defer f.Close()                      //nolint:errcheck // it was not written
	entries, _ := f.ReadDir(searchWidth) // an empty directory gives io.EOF
	for _, e := range entries {
		file := path.Join(dir, e.Name())
		if e.IsDir() && depth > 0 {
			file = firstFile(top, file, depth-1)
		}
		if file != "" {
			return file
		}
	}
	return ""
}
