package mounts

import (
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
)

// TestCurrentSeesEveryChange stops the clock, so that only the kernel's event renews the table.
func TestCurrentSeesEveryChange(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(dir, 0) })
	synctest.Test(t, func(t *testing.T) {
		after := func(err error, want string) {
			t.Helper()
			table, unread := Current()
			m, _ := table.At(dir)
			if got, _, _ := strings.Cut(m.Options, ","); err != nil || unread != nil || got != want {
				t.Fatalf("mounted %q, want %q: %v, %v", got, want, err, unread)
			}
		}
		after(nil, "")
		after(unix.Mount("none", dir, "tmpfs", 0, ""), "rw")
		after(unix.Mount("none", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""), "ro")
		after(unix.Unmount(dir, unix.MNT_DETACH), "")
	})
}
