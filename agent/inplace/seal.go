package inplace

import (
	"cmp"
	"errors"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"tarn/internal/mountpoint"
)

// Seal sets or clears the immutable flag of the directory below the mountpoint dir, so that nothing can be
// written there while its dataset is not mounted. It creates the directory that is to be sealed.
// A cover ends with the seal.
func Seal(dir string, sealed bool) error {
	if sealed {
		if err := makeDirs(dir); err != nil {
			return err
		}
	} else if err := mountpoint.Uncover(dir); err != nil {
		return err
	}
	return mountpoint.Seal(dir, unix.O_DIRECTORY, sealed)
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
