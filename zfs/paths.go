package zfs

import (
	"context"
	"os"
	"path"
	"slices"
	"syscall"
	"time"
)

// searchTime limits the search of Paths.
const searchTime = time.Minute

// Paths returns the paths, within a mounted filesystem, of the files and directories that have these object numbers now. It
// leaves out those that it does not find within a minute. On zfs-fuse it finds none for the root directory.
func (h *Host) Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error) {
	if err := h.allow(ctx, "find files", dataset); err != nil {
		return nil, err
	}
	if h.launcher != nil {
		return h.launcher.Paths(ctx, dataset, objects)
	}
	return Paths(ctx, dataset, objects)
}

// Paths implements Launcher.Paths in this process. An object's number is its inode's. No directory stays open, so the search
// does not hold up an unmount, which ends it.
func Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error) {
	list, err := mountsOf(dataset)
	if err != nil || len(list) == 0 {
		return nil, &Error{Op: "find files", Object: dataset, Class: ErrNotMounted}
	}
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	s := inodeSearch{mount: list[0], wanted: slices.Clone(objects)}
	s.visit(ctx, "/")
	return s.found, nil
}

type inodeSearch struct {
	mount  mount
	wanted []uint64
	found  []string
}

// visit searches a path and all below it. It skips other filesystems, and entries that have gone meanwhile.
func (s *inodeSearch) visit(ctx context.Context, name string) {
	var st syscall.Stat_t
	if syscall.Lstat(s.mount.dir+name, &st) != nil || deviceName(uint64(st.Dev)) != s.mount.device {
		return
	}
	if i := slices.Index(s.wanted, st.Ino); i >= 0 {
		s.wanted, s.found = slices.Delete(s.wanted, i, i+1), append(s.found, name)
	}
	if st.Mode&syscall.S_IFMT != syscall.S_IFDIR || name == "/.zfs" {
		return
	}
	for _, entry := range namesIn(s.mount.dir + name) {
		if len(s.wanted) == 0 || ctx.Err() != nil {
			return
		}
		s.visit(ctx, path.Join(name, entry))
	}
}

// namesIn lists a directory without changing its access time, which would be replicated.
func namesIn(dir string) []string {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW|syscall.O_NOATIME, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(-1) // those that could be read
	return names
}
