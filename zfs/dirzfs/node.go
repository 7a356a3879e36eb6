package dirzfs

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/zfs/dirzfs/internal/tree"
)

// dir is an open directory of a dataset. Its entries are accessed relative to the descriptor and
// without following symlinks, so neither a client that swaps names nor a fence that moves the tree can
// redirect an operation.
type dir struct {
	f   *os.File
	rel string // path inside the dataset, "" for its top
}

func openTop(path string) (*dir, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	return &dir{f: f}, nil
}

func (d *dir) fd() int { return int(d.f.Fd()) }

// path returns an entry's path within the dataset. The name "" means d itself.
func (d *dir) path(name string) string {
	if d.rel == "" || name == "" {
		return d.rel + name
	}
	return d.rel + "/" + name
}

func (d *dir) close() { _ = d.f.Close() } // opened for reading

// open opens an entry of d without following symlinks. If this process owns the entry but lacks read
// permission, it grants that temporarily.
func (d *dir) open(name string, flags int) (*os.File, error) {
	flags |= unix.O_NOFOLLOW | unix.O_CLOEXEC | unix.O_NONBLOCK
	fd, err := openat(d.fd(), name, flags)
	if errors.Is(err, unix.EACCES) {
		fd, err = d.openAnyway(name, flags)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: d.path(name), Err: err}
	}
	return os.NewFile(uintptr(fd), d.path(name)), nil
}

func openat(fd int, name string, flags int) (got int, err error) {
	for {
		got, err = unix.Openat(fd, name, flags, 0)
		if !errors.Is(err, unix.EINTR) {
			return got, err
		}
	}
}

func (d *dir) openAnyway(name string, flags int) (int, error) {
	st, err := d.stat(name)
	if err != nil {
		return -1, err
	}
	if int(st.Uid) != os.Geteuid() {
		return -1, unix.EACCES
	}
	mode := st.Mode & 0o7777
	if err := d.chmod(name, mode|0o500); err != nil {
		return -1, err
	}
	fd, err := openat(d.fd(), name, flags)
	return fd, errors.Join(err, d.chmod(name, mode))
}

func (d *dir) openDir(name string) (*dir, error) {
	f, err := d.open(name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	return &dir{f: f, rel: d.path(name)}, nil
}

func (d *dir) stat(name string) (st unix.Stat_t, err error) {
	flags := unix.AT_SYMLINK_NOFOLLOW
	if name == "" {
		err = unix.Fstat(d.fd(), &st)
	} else {
		err = unix.Fstatat(d.fd(), name, &st, flags)
	}
	if err != nil {
		return st, &fs.PathError{Op: "stat", Path: d.path(name), Err: err}
	}
	return st, nil
}

// chmod sets permission bits; name "" is the directory itself. Not for symlinks.
func (d *dir) chmod(name string, mode uint32) error {
	if name == "" {
		return unix.Fchmod(d.fd(), mode)
	}
	return unix.Fchmodat(d.fd(), name, mode, 0)
}

// each calls fn for every entry of the subdirectory name, or of d itself if name is "".
func (d *dir) each(name string, fn func(in *dir, name string) error) error {
	if name != "" {
		sub, err := d.openDir(name)
		if err != nil {
			return err
		}
		defer sub.close()
		d = sub
	}
	names, err := d.names()
	for _, n := range names {
		if err := fn(d, n); err != nil {
			return err
		}
	}
	return err
}

func (d *dir) names() ([]string, error) {
	if _, err := d.f.Seek(0, 0); err != nil {
		return nil, err
	}
	list, err := d.f.Readdirnames(-1)
	slices.Sort(list)
	return list, err
}

// proc returns an entry's path through /proc/self/fd, for system calls that have no *at variant.
func (d *dir) proc(name string) string {
	return "/proc/self/fd/" + strconv.Itoa(d.fd()) + "/" + name
}

// at resolves a path relative to d without following symlinks, and calls fn with its parent directory
// and last component.
func (d *dir) at(path string, fn func(parent *dir, name string) error) error {
	first, rest, deeper := strings.Cut(path, "/")
	if !deeper {
		return fn(d, path)
	}
	sub, err := d.openDir(first)
	if err != nil {
		return err
	}
	defer sub.close()
	return sub.at(rest, fn)
}

// removeAll deletes an entry and everything below it without following symlinks. A missing entry is
// not an error.
func (d *dir) removeAll(name string) error {
	err := unix.Unlinkat(d.fd(), name, 0)
	if err == nil || errors.Is(err, unix.ENOENT) {
		return nil
	}
	if !errors.Is(err, unix.EISDIR) && !errors.Is(err, unix.EPERM) {
		return &fs.PathError{Op: "unlink", Path: d.path(name), Err: err}
	}
	sub, err := d.openDir(name)
	if err != nil {
		return err
	}
	defer sub.close()
	if os.Geteuid() != 0 {
		if err := sub.chmod("", 0o700); err != nil {
			return err
		}
	}
	if err := sub.each("", (*dir).removeAll); err != nil {
		return err
	}
	return unix.Unlinkat(d.fd(), name, unix.AT_REMOVEDIR)
}

func kindOf(st *unix.Stat_t) (tree.Kind, bool) {
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		return tree.File, true
	case unix.S_IFDIR:
		return tree.Dir, true
	case unix.S_IFLNK:
		return tree.Symlink, true
	case unix.S_IFIFO:
		return tree.Fifo, true
	case unix.S_IFCHR:
		return tree.CharDevice, true
	case unix.S_IFBLK:
		return tree.BlockDevice, true
	}
	return 0, false // a socket means nothing without its process
}

// signature is a node's inode number, size, mtime and ctime. A node with an unchanged signature is
// assumed to be unchanged.
type signature [32]byte

func signatureOf(st *unix.Stat_t) (s signature) {
	size := st.Size
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		size = 0 // a directory's size is meaningless and differs between file systems
	}
	binary.BigEndian.PutUint64(s[0:], st.Ino)
	binary.BigEndian.PutUint64(s[8:], uint64(size))
	binary.BigEndian.PutUint64(s[16:], uint64(st.Mtim.Nano()))
	binary.BigEndian.PutUint64(s[24:], uint64(st.Ctim.Nano()))
	return s
}
