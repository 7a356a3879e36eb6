package nfs3

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestCommitHearsOfLostWrites: the system tells a write that failed later to who has the file
// open since before, and to nobody else.
func TestCommitHearsOfLostWrites(t *testing.T) {
	dir := t.TempDir()
	for i := range maxUnsynced + 1 {
		put(t, filepath.Join(dir, fmt.Sprint(i)), "content")
	}
	broken := true
	r := newRig(t, func(c *Config) {
		c.sync = func(f *os.File) error {
			flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
			if broken && err == nil && flags&unix.O_ACCMODE == unix.O_WRONLY {
				return errors.New("input/output error")
			}
			return err
		}
	}, dir)
	root := r.root()
	f := r.lookup(root, "0")
	_, before := r.written(f, unstable)
	r.expect(statusIO, procCommit, f, uint64(0), 0)
	if r.committed(f) == before {
		t.Error("the verifier is that of the lost write")
	}
	// More files than are kept open: each is told of, or in doubt.
	var last [8]byte
	for i := range maxUnsynced + 1 {
		_, last = r.written(r.lookup(root, fmt.Sprint(i)), unstable)
	}
	if r.server.byFSID(testFSID).writeVerifier() == last {
		t.Error("a file was given up that could not be written, and nobody hears of it")
	}
	broken = false
	if err := r.server.Unexport(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
	open, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range open {
		if to, _ := os.Readlink(fd); filepath.Dir(to) == dir {
			t.Errorf("%s is open", to)
		}
	}
}

// TestSpaceIsCountedInFragments: blocks are counted in those, and the block size is what is
// best to read at once (statvfs(3)).
func TestSpaceIsCountedInFragments(t *testing.T) {
	if got := blockSize(&unix.Statfs_t{Bsize: 128 << 10, Frsize: 512}); got != 512 {
		t.Errorf("%d", got)
	}
	if got := blockSize(&unix.Statfs_t{Bsize: 4096}); got != 4096 {
		t.Errorf("without fragments: %d", got)
	}
}

// TestMountSaysWhatItsProtocolHas: a tree that is away for a moment has no code of its own there.
func TestMountSaysWhatItsProtocolHas(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "share")
	put(t, filepath.Join(dir, "f"), "content")
	r := newRig(t, nil, dir)
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]status{dir: statusServerFault, "/elsewhere": statusAcces} {
		if _, d := r.send(programMount, 3, 1, args(path)); status(d.u32()) != want {
			t.Errorf("%s: not %d", path, want)
		}
	}
}
