package inplace

import (
	"cmp"
	"errors"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// fsImmutable is FS_IMMUTABLE_FL of ioctl_iflags(2).
const fsImmutable = 0x10

// Seal sets or clears the immutable flag of the directory below the mountpoint dir, so that nothing can be
// written there while its dataset is not mounted. It creates the directory that is to be sealed.
func Seal(dir string, sealed bool) error {
	if sealed {
		if err := makeDirs(dir); err != nil {
			return err
		}
	}
	return sealBelowMounts(dir, unix.O_DIRECTORY, sealed)
}

// sealBelowMounts sets or clears the immutable flag of the directory or file that the mounts at a path cover. It opens
// that with the further flags.
func sealBelowMounts(dir string, further int, sealed bool) error {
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

// isSealedBelowMounts is false if the flag cannot be read.
func isSealedBelowMounts(dir string) bool {
	below, err := openBelowMounts(dir, 0)
	if err != nil {
		return false
	}
	defer unix.Close(below)
	flags, err := unix.IoctlGetUint32(below, unix.FS_IOC_GETFLAGS)
	return err == nil && flags&fsImmutable != 0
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

// makeDirs is os.MkdirAll with the mode 755 whatever the umask, so that users can reach the mount.
func makeDirs(dir string) error {
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := errors.Join(makeDirs(path.Dir(dir)), os.Mkdir(dir, 0o755)); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

// reseal moves the seal from the mountpoint of an earlier record to that of the next. Either may be zero.
func (s *Store) reseal(earlier, next Record) {
	if s.cfg.Unsealed == nil || s.cfg.NoPaths {
		return
	}
	if old := earlier.sealed(); old != "" && old != next.sealed() {
		_ = Seal(old, false) // the directory may be gone, or its file system may have no such flag
	}
	if dir := next.sealed(); dir != "" {
		if err := Seal(dir, true); err != nil {
			s.cfg.Unsealed(dir, err)
		}
	}
}

// isNested reports whether the directory of a claim lies in another member. The agent knows of members that have not
// claimed yet. Without a path it can only guess by their names, and the record of the parent knows better.
func (s *Store) isNested(p Place, found string) bool {
	parent, _ := s.Of(path.Dir(p.Dataset))
	refuted := p.Path == "" && found != "" && p.isFellow(parent) && parent.mountpoint() != ""
	return p.Nested && !refuted || len(s.enclosing(p, cmp.Or(p.Path, found))) > 0
}

// unsealInside ends the seals of the members whose directories have come to lie in another one. They would be in the way
// of its mount, and its own seal protects them.
func (s *Store) unsealInside(outer Record) (err error) {
	for _, inner := range s.fellowsThat(outer.Place, func(r Record) bool { return isBelow(r.sealed(), outer.mountpoint()) }) {
		s.reseal(inner, Record{})
		inner.Nested = true
		err = errors.Join(err, s.replace(inner.Replica, &inner))
	}
	return err
}

func (r Record) mountpoint() string { return cmp.Or(r.Path, r.Found) }

// sealed returns the directory that is sealed for a record, or "".
func (r Record) sealed() string {
	if r.Nested {
		return ""
	}
	return r.mountpoint()
}
