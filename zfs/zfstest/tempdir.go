package zfstest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// TempDir is t.TempDir for dirzfs pools: its cleanup first makes all directories writable, so that an
// unprivileged user can remove them. Close the host in a cleanup that is registered after this call.
func TempDir(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	t.Cleanup(func() {
		if err := MakeRemovable(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// MakeRemovable makes all directories below dir writable, so that an unprivileged user can delete
// them. It ignores entries that vanish meanwhile.
func MakeRemovable(dir string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || err == nil && !d.IsDir() {
			return nil
		}
		if err := os.Chmod(path, 0o700); err != nil {
			return err
		}
		if err != nil {
			return MakeRemovable(path)
		}
		return nil
	})
}
