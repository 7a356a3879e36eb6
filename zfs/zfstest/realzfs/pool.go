package realzfs

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
	"tarn/zfs"
)

// Pool is a pool on a sparse file, destroyed with its test.
type Pool struct {
	Name string
	Dir  string // where it is mounted
	File string // its only disk
}

// Require skips a test, with the reason, if real ZFS is not available. As root with TARN_REQUIRE_ALL=1
// it fails the test instead.
func Require(t testing.TB) {
	t.Helper()
	testenv.Root(t)
	testenv.Require(t, "real ZFS", Unavailable())
}

// NewPool makes a pool of a size in MiB (at least 64). options are further arguments
// of zpool create.
func NewPool(t testing.TB, mib int64, options ...string) Pool {
	t.Helper()
	Require(t)
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails
	name := "tarn" + hex.EncodeToString(b[:])
	base := filepath.Join(os.Getenv(envDir), name)
	p := Pool{Name: name, Dir: base + ".mnt", File: base + ".img"}
	if err := errors.Join(os.WriteFile(p.File, nil, 0o600), os.Truncate(p.File, mib<<20)); err != nil {
		t.Fatal(err)
	}
	args := append([]string{"create", "-o", "cachefile=none", "-o", "ashift=12", "-m", p.Dir}, options...)
	if err := Zpool(append(args, name, p.File)...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Destroy(); err != nil {
			t.Errorf("pool %s stays: %v", name, err)
		}
	})
	return p
}

// Destroy destroys the pool before its test ends. A pool that is already gone is not an error.
func (p Pool) Destroy() error {
	err := retryWhileBusy(func() error { return Zpool("destroy", "-f", p.Name) })
	if _, gone := os.Stat(p.File); gone != nil || err != nil && strings.Contains(err.Error(), "no such pool") {
		err = nil
	}
	_ = os.Remove(p.File)
	_ = os.RemoveAll(p.Dir)
	return err
}

// DestroyAll destroys a dataset and its descendants. It retries while the dataset is busy, as it is on
// zfs-fuse while an agent lists it.
func DestroyAll(dataset string) error {
	return retryWhileBusy(func() error { return Zfs("destroy", "-r", "-f", dataset) })
}

// retryWhileBusy retries for up to a minute while try fails with "busy". zfs-fuse learns of an unmount
// only after a delay.
func retryWhileBusy(try func() error) (err error) {
	tick := time.Tick(20 * time.Millisecond)
	for begun := time.Now(); ; <-tick {
		if err = try(); err == nil || !strings.Contains(err.Error(), "busy") || time.Since(begun) > time.Minute {
			return err
		}
	}
}

// Zfs runs zfs(8) behind the engine's back, as an administrator would.
func Zfs(args ...string) error { return run("zfs", args) }

// Zpool runs zpool(8).
func Zpool(args ...string) error { return run("zpool", args) }

// commandDeadline is longer than any command takes unless it hangs.
const commandDeadline = 2 * time.Minute

func run(tool string, args []string) error {
	settle()
	ctx, cancel := context.WithTimeout(context.Background(), commandDeadline)
	defer cancel()
	if tool == "zfs" {
		after, err := zfs.Alone(ctx, args)
		if err != nil {
			return err
		}
		defer after()
	}
	cmd := exec.CommandContext(ctx, "/usr/sbin/"+tool, args...)
	cmd.WaitDelay = time.Second
	cmd.Env, cmd.Dir = append(os.Environ(), "LC_ALL=C"), "/"
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s%s", tool, strings.Join(args, " "), err, out, daemonDeath())
	}
	return nil
}

// Export runs zpool export with the given flags, and retries while the pool is busy.
func Export(p Pool, flags ...string) error {
	args := append(append([]string{"export"}, flags...), p.Name)
	return retryWhileBusy(func() error { return Zpool(args...) })
}

// Import imports an exported pool.
func Import(p Pool) error {
	return Zpool("import", "-d", filepath.Dir(p.File), "-o", "cachefile=none", p.Name)
}

// Close closes a file that may be the last reference to a detached filesystem. It keeps the filesystem
// alive until zfs-fuse has processed the close, because the daemon would otherwise hang (see mountRef
// in package zfs).
func Close(f *os.File) error {
	hold, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), unix.O_PATH, 0)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	err = f.Close()
	for range 8 {
		var st unix.Statfs_t
		_ = unix.Fstatfs(hold, &st)
	}
	return errors.Join(err, unix.Close(hold))
}

// settle lets zfs-fuse process the closes of a test's files. Any unmount before that would hang the
// daemon (see mountRef in package zfs).
func settle() {
	if Kernel() {
		return
	}
	text, _ := os.ReadFile("/proc/self/mountinfo") // an unreadable table counts as empty
	for line := range strings.Lines(string(text)) {
		before, after, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(before); len(fields) > 4 && strings.HasPrefix(after, "fuse.zfs ") {
			for range 8 {
				var st syscall.Statfs_t
				_ = syscall.Statfs(fields[4], &st)
			}
		}
	}
}
