package zfs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"
)

// TestUsersOfMany: each of many who ask at once hears who is in its own directory, and of a
// file that was opened before it asked, whatever look is under way.
func TestUsersOfMany(t *testing.T) {
	users, dir, self := NewUsers(), t.TempDir(), processLabel(os.Getpid())
	var all errgroup.Group
	for i := range 20 {
		all.Go(func() error {
			at := filepath.Join(dir, fmt.Sprint(i))
			if err := os.Mkdir(at, 0o700); err != nil {
				return err
			}
			if i%2 == 0 {
				f, err := os.Create(filepath.Join(at, "open"))
				if err != nil {
					return err
				}
				defer f.Close() //nolint:errcheck // nothing was written
			}
			list, err := users.Of(t.Context(), at)
			if open := slices.Contains(list, self); err == nil && open != (i%2 == 0) {
				err = fmt.Errorf("in %s: %q", at, list)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
}
