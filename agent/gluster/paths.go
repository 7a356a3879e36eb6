package gluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// entry is a name in the directory with the id parent.
type entry struct{ parent, name string }

// pathOf returns a path of the file with an id. Below .glusterfs, a file has a hard link named by its id.
// A directory has a symbolic link, without attributes, to "../../ab/cd/PARENT-ID/NAME". The kernel would
// follow only 40 of those. The path may be too long for a system call: see reach.
func (r *replica) pathOf(id string) (string, error) {
	var below string
	seen := map[string]bool{}
	for id != rootID {
		handle := r.handle(id)
		if _, err := unix.Lgetxattr(handle, "trusted.gfid", nil); err != unix.ENODATA {
			return handle + below, err
		}
		e, err := entryOfDirectory(handle)
		if err != nil {
			return "", err
		}
		seen[id] = true
		if id, below = e.parent, "/"+e.name+below; seen[id] {
			return "", fmt.Errorf("%s: %w", handle, unix.ELOOP)
		}
	}
	return r.brick() + below, nil
}

// reach calls use with a path of the same file of the brick that is short enough for a system call. Renames can make a path
// longer than PATH_MAX.
func (r *replica) reach(path string, use func(short string) error) error {
	if len(path) < unix.PathMax {
		return use(path)
	}
	dir, err := openBelow(r.brick(), filepath.Dir(strings.TrimPrefix(path, r.brick())))
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir, filepath.Base(path)))
}

// openBelow looks up each part of a path below root, and follows no symbolic link.
func openBelow(root, path string) (fd int, err error) {
	const flags = unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC
	if fd, err = unix.Open(root, flags, 0); err != nil {
		return -1, err
	}
	for name := range strings.SplitSeq(strings.TrimPrefix(path, "/"), "/") {
		next, err := unix.Openat(fd, name, flags, 0)
		if _ = unix.Close(fd); err != nil {
			return -1, err
		}
		fd = next
	}
	return fd, nil
}

// entriesOf returns the names of the file with an id. There is none for the root and for a deleted file. A brick records
// the names of all files but directories in attributes (posix_set_gfid2path_xattr).
func (r *replica) entriesOf(id string) (all []entry) {
	if !isID(id) {
		return nil
	}
	handle, buffer := r.handle(id), make([]byte, 64<<10) // XATTR_LIST_MAX
	n, _ := unix.Llistxattr(handle, buffer)              // Readlink fails, too
	for key := range strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00") {
		if strings.HasPrefix(key, "trusted.gfid2path.") {
			n, _ := unix.Lgetxattr(handle, key, buffer) // the name may just have been deleted
			if parent, name, _ := strings.Cut(string(buffer[:max(n, 0)]), "/"); isID(parent) {
				all = append(all, entry{parent, name})
			}
		}
	}
	if e, err := entryOfDirectory(handle); err == nil && len(all) == 0 {
		return []entry{e}
	}
	return all
}

func entryOfDirectory(handle string) (entry, error) {
	target, err := os.Readlink(handle)
	e := entry{filepath.Base(filepath.Dir(target)), filepath.Base(target)}
	if err == nil && !isID(e.parent) {
		err = fmt.Errorf("%s does not lead to a directory", handle)
	}
	return e, err
}

func (r *replica) handle(id string) string {
	return filepath.Join(r.brick(), ".glusterfs", id[:2], id[2:4], id)
}
