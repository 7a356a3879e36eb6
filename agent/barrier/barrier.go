// Package barrier finds and makes the directories that keep a host's accounts away from a mountpoint. They lie above the
// dataset, so no stream copies them.
package barrier

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Barrier is the first directory on the way to a mountpoint that other users cannot pass. The zero value is an open way.
// Its owner does not count, since tarn mounts a copy below a user's directory only with root's consent.
type Barrier struct {
	Dir string
	// Group is the id of the group that can pass all the way, or "".
	Group string
}

// Above returns the barrier of a mountpoint. It needs no rights: where it cannot look further, no group passes.
func Above(mountpoint string) (found Barrier) {
	at := "/"
	for name := range strings.SplitSeq(path.Dir(mountpoint), "/") {
		at = path.Join(at, name)
		var st syscall.Stat_t
		err := syscall.Stat(at, &st)
		group := strconv.FormatUint(uint64(st.Gid), 10)
		switch {
		case errors.Is(err, fs.ErrNotExist): // a mount makes it, open to all
			return found
		case err != nil:
			return Barrier{Dir: found.Dir}
		case st.Mode&syscall.S_IXOTH != 0:
		case st.Mode&syscall.S_IXGRP == 0, found.Dir != "" && found.Group != group:
			return Barrier{Dir: cmp.Or(found.Dir, at)}
		case found.Dir == "":
			found = Barrier{Dir: at, Group: group}
		}
	}
	return found
}

// String returns the form that Parse reads. It is empty for an open way.
func (b Barrier) String() string { return b.Group + b.Dir }

// Parse reads the result of String. It takes any other text for a barrier that nobody passes.
func Parse(text string) Barrier {
	if i := strings.IndexByte(text, '/'); i > 0 {
		return Barrier{Dir: text[i:], Group: text[:i]}
	}
	return Barrier{Dir: text}
}

// Matches reports whether b keeps out everybody whom the barrier of the source does.
func (b Barrier) Matches(source Barrier) bool {
	return source.Dir == "" || b.Dir != "" && (b.Group == "" || b.Group == source.Group)
}

// Raise gives the directory above a mountpoint a group and a mode, if that is open and has nothing else in it.
func Raise(mountpoint string, group int, mode fs.FileMode) error {
	dir := path.Dir(mountpoint)
	var own, outer syscall.Stat_t
	entries, err := os.ReadDir(dir)
	if err = errors.Join(err, syscall.Lstat(dir, &own), syscall.Stat(path.Dir(dir), &outer)); err != nil {
		return err
	}
	isPlain := own.Mode&syscall.S_IFMT == syscall.S_IFDIR && own.Dev == outer.Dev
	hasOthers := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != path.Base(mountpoint) })
	if !isPlain || hasOthers || own.Mode&syscall.S_IXOTH == 0 {
		return nil
	}
	return errors.Join(os.Lchown(dir, -1, group), os.Chmod(dir, mode))
}

// The mode and group of the directory with the shares that tarn creates. Their clients need a root directory that all can
// write, so the way to it is closed. The kernel's server walks that way for an NFSv4 client as the anonymous user.
const (
	BaseMode       = 0o710
	AnonymousGroup = 65534
)

// MakeBase creates that directory. One that exists stays as it is: programs may pass through it.
func MakeBase(dir string) error {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(path.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Lchown(dir, -1, AnonymousGroup), os.Chmod(dir, BaseMode))
}

// PassesNFS reports whether NFSv4 clients of the kernel's server can pass through a directory.
func PassesNFS(dir fs.FileInfo) bool {
	return dir.Mode()&0o001 != 0 || dir.Mode()&0o010 != 0 && dir.Sys().(*syscall.Stat_t).Gid == AnonymousGroup
}

// IsOpenBase reports whether all accounts reach a directory with shares.
func IsOpenBase(dir string) bool {
	_, err := os.Stat(dir)
	return err == nil && Above(path.Join(dir, "share")) == Barrier{}
}
