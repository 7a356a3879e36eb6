package mountpoint

import (
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// fsImmutable is FS_IMMUTABLE_FL of ioctl_iflags(2).
const fsImmutable = 0x10

// Seal sets or clears the immutable flag of the directory or file that the mounts at a path cover. It opens
// that with the further flags.
func Seal(dir string, further int, sealed bool) error {
	below, err := openBelowMounts(dir, further)
	if err != nil {
		return err
	}
	defer unix.Close(below)
	flags, err := unix.IoctlGetUint32(below, unix.FS_IOC_GETFLAGS)
	if err == nil && (flags&fsImmutable != 0) != sealed {
		err = unix.IoctlSetPointerInt(below, unix.FS_IOC_SETFLAGS, int(flags^fsImmutable))
	}
	if err != nil {
		return &os.PathError{Op: "chattr", Path: dir, Err: err}
	}
	return nil
}

func openBelowMounts(dir string, further int) (int, error) {
	// A copy of the parent's mount has nothing mounted on it.
	parent, err := unix.OpenTree(unix.AT_FDCWD, path.Dir(dir), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return -1, &os.PathError{Op: "open_tree", Path: path.Dir(dir), Err: err}
	}
	defer unix.Close(parent)
	below, err := unix.Openat(parent, path.Base(dir), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC|further, 0)
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: dir, Err: err}
	}
	return below, nil
}
