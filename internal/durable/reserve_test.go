package durable

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestReplaceOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("small", dir, "tmpfs", 0, "size=5M,nr_inodes=200"); err != nil {
		t.Skip("a small file system needs root: ", err)
	}
	t.Cleanup(func() { _, spares.dir, spares.used = unix.Unmount(dir, 0), "", time.Time{} })
	Reserve(dir)
	file, want := filepath.Join(dir, "state"), []byte(nil)
	for i := range 3 * spareFiles {
		_ = os.WriteFile(filepath.Join(dir, fmt.Sprint("log", i)), make([]byte, 2<<20), 0o600) // takes all space, and later all inodes
		want = bytes.Repeat([]byte{byte(i)}, 1000+20*i)
		err := Replace(file, want)
		if got, _ := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("write %d: %d bytes, %v", i, len(got), err)
		}
	}
	if err := Replace(file, make([]byte, 2*largeSize)); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a file beyond the reserve: %v", err)
	}
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	if same, other := Replace(file, want), Replace(file, nil); same != nil || !errors.Is(other, unix.EROFS) {
		t.Errorf("read-only: %v for the same content, and %v for another", same, other)
	}
}
