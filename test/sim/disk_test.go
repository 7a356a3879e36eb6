package sim

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// copyDisk copies a data directory into an empty one.
func copyDisk(from, to string) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case e.IsDir():
			return os.MkdirAll(target, 0o700)
		case e.Type() == fs.ModeSymlink:
			link, err := os.Readlink(path)
			return cmp.Or(err, os.Symlink(link, target))
		}
		data, err := os.ReadFile(path)
		return cmp.Or(err, os.WriteFile(target, data, 0o600))
	})
}

// setWritable sets whether files can be made, replaced and removed below dir.
func setWritable(dir string, writable bool) error {
	mode := map[bool]fs.FileMode{true: 0o700, false: 0o500}[writable]
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			err = os.Chmod(path, mode)
		}
		return err
	})
}

func removeAll(dir string) error { return cmp.Or(setWritable(dir, true), os.RemoveAll(dir)) }

// dropRoot gives up root's rights for the length of a test, because they override the modes of directories.
func dropRoot(t *testing.T) {
	const nobody = 65534
	if os.Geteuid() != 0 {
		return
	}
	if err := syscall.Seteuid(nobody); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Seteuid(0); err != nil {
			t.Error(err)
		}
	})
}

// makeScratch returns a new directory, in memory if possible: each sync of a real disk takes real time.
func makeScratch() (string, error) {
	if dir, err := os.MkdirTemp("/dev/shm", "tarn-sim-"); err == nil {
		return dir, nil
	}
	return os.MkdirTemp("", "tarn-sim-")
}
