package dirzfs_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// counted opens a pool and counts the directories that are read in it.
func counted(t *testing.T, dir string) (*dirzfs.Host, *atomic.Int64) {
	t.Helper()
	var read atomic.Int64
	cfg := dirzfs.Config{Pools: []dirzfs.Pool{{Name: "p", Dir: dir}}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	h, err := dirzfs.OpenStepped(cfg, func(step string) {
		if step == "directory read" {
			read.Add(1)
		}
	})
	ok(t, err)
	t.Cleanup(func() { ok(t, h.Close()) })
	return h, &read
}

func treeOf(t *testing.T, mountpoint string, dirs int) {
	t.Helper()
	for i := range dirs {
		d := fmt.Sprintf("%s/d%d/e%d", mountpoint, i/10, i)
		ok(t, os.MkdirAll(d, 0o755))
		ok(t, os.WriteFile(d+"/f", []byte(d), 0o644))
	}
}

// TestRestCostsNothing: a tree to which nobody writes is read once, however often it is looked
// at, and whatever is changed in it shows in the next look.
func TestRestCostsNothing(t *testing.T) {
	h, read := counted(t, t.TempDir())
	mp := mounted(t, h, "p/x")
	treeOf(t, mp, 100)
	written := func() int64 {
		t.Helper()
		list, err := h.Datasets(t.Context(), "p/x")
		ok(t, err)
		return list[0].Written
	}
	atRest := func() {
		t.Helper()
		n := written()
		before := read.Load()
		for range 20 {
			if written() != n {
				t.Errorf("written: %d, then something else", n)
			}
		}
		if after := read.Load(); after != before {
			t.Errorf("%d directories were read at rest", after-before)
		}
	}
	atRest()
	ok(t, h.Snapshot(t.Context(), "p/x@1"))
	atRest()
	f, err := os.OpenFile(mp+"/d3/e33/f", os.O_RDWR, 0)
	ok(t, err)
	for i, change := range []func() error{
		func() error { _, err := f.WriteAt([]byte("x"), 0); return err },
		func() error { return os.Chmod(mp+"/d4/e44/f", 0o600) },
		func() error { return os.Chmod(mp, 0o700) },
		func() error { return os.Rename(mp+"/d5/e55", mp+"/d5/e") },
		func() error { return os.WriteFile(mp+"/d5/e/new", nil, 0o600) },
		func() error { return os.Remove(mp + "/d6/e66/f") },
		func() error { return os.Symlink("x", mp+"/d7/e77/l") },
		func() error { return os.Link(mp+"/d8/e88/f", mp+"/d9/l") },
		func() error { return os.WriteFile(mp+"/d9/l", []byte("by its other name"), 0o600) },
	} {
		ok(t, change())
		if written() == 0 {
			t.Errorf("change %d is not told", i)
		}
		atRest()
		ok(t, h.Snapshot(t.Context(), fmt.Sprintf("p/x@c%d", i)))
		if n := written(); n != 0 {
			t.Errorf("written %d after snapshot %d", n, i)
		}
		atRest()
	}
	ok(t, errors.Join(f.Close(), h.Unmount(t.Context(), "p/x", false)))
	atRest()
	ok(t, h.Rollback(t.Context(), "p/x@c8"))
	ok(t, h.Set(t.Context(), "p/x", map[string]string{zfs.PropReadOnly: "on"}))
	ok(t, h.Mount(t.Context(), "p/x"))
	atRest()
}

// TestLooksAgree changes a small tree at random, and compares each look at what has changed
// with one at everything.
func TestLooksAgree(t *testing.T) {
	var cut atomic.Pointer[func()] // called for each directory that is read
	h, err := dirzfs.OpenStepped(dirzfs.Config{Pools: []dirzfs.Pool{{Name: "p", Dir: t.TempDir()}}, Logger: slog.New(slog.DiscardHandler)}, func(step string) {
		if f := cut.Load(); f != nil && step == "directory read" {
			(*f)()
		}
	})
	ok(t, err)
	t.Cleanup(func() { ok(t, h.Close()) })
	mp := mounted(t, h, "p/x")
	treeOf(t, mp, 20)
	r := testenv.Rand(t)
	for i := range 400 {
		path := func() string {
			return mp + []string{"/a", "/b", "/d0", "/d1", "/d0/e1", "/d0/e2", "/d1/e11", "/d1/e12", "/d1/e12/a", "/a/b", "/b/e2"}[r.IntN(11)]
		}
		switch p := path(); r.IntN(7) { // what cannot be done is left out
		case 0:
			_ = os.Mkdir(p, 0o755)
		case 1, 2:
			_ = os.WriteFile(p+"/f", []byte{byte(r.IntN(3))}, 0o644)
		case 3, 4:
			_ = os.Rename(p, path())
		case 5:
			_ = unix.Renameat2(unix.AT_FDCWD, p, unix.AT_FDCWD, path(), unix.RENAME_EXCHANGE)
		case 6:
			if r.IntN(3) == 0 {
				_ = os.RemoveAll(p)
			}
		}
		if r.IntN(20) == 0 {
			ok(t, h.Snapshot(t.Context(), fmt.Sprintf("p/x@%d", i)))
		}
		if r.IntN(10) == 0 {
			aged(t, mp)
		}
		if r.IntN(4) == 0 { // a look that somebody cuts short
			ctx, cancel := context.WithCancel(t.Context())
			left := r.IntN(8)
			soon := func() {
				if left--; left < 0 {
					cancel()
				}
			}
			cut.Store(&soon)
			if _, err := h.Dataset(ctx, "p/x"); err != nil && ctx.Err() == nil {
				t.Fatal(err)
			}
			cut.Store(nil)
			cancel()
		}
		quick, err := h.Dataset(t.Context(), "p/x")
		ok(t, err)
		h.Forget(quick.GUID)
		all, err := h.Dataset(t.Context(), "p/x")
		ok(t, err)
		if quick.Written != all.Written {
			testenv.Broken(t, "after change %d: written %d, in truth %d", i, quick.Written, all.Written)
			t.FailNow()
		}
	}
}

// TestMoveReadsTreeOnce does what agents do with a share between its last write on one host
// and the first on another: meanwhile the one reads its directories once, for a snapshot that
// is exact, and the other only those that change.
func TestMoveReadsTreeOnce(t *testing.T) {
	const dirs, changed = 1 + 10 + 100, 3
	from, readFrom := counted(t, t.TempDir())
	to, readTo := counted(t, t.TempDir())
	pull := func(base, snap string) {
		t.Helper()
		s, err := from.Send(t.Context(), zfs.SendRequest{Dataset: "p/x", From: base, To: snap})
		ok(t, err)
		ok(t, errors.Join(to.Receive(t.Context(), zfs.ReceiveRequest{Target: "p/x@" + snap, Resumable: true}, s), s.Close()))
	}
	clean := func(h *dirzfs.Host) {
		t.Helper()
		d, err := h.Dataset(t.Context(), "p/x")
		ok(t, err)
		if d.Written != 0 {
			testenv.Broken(t, "%d bytes are in no snapshot", d.Written)
		}
	}
	mp := mounted(t, from, "p/x")
	treeOf(t, mp, 100)
	aged(t, mp+"/d9/e99/f")
	ok(t, from.Snapshot(t.Context(), "p/x@1"))
	pull("", "1")
	ok(t, to.Set(t.Context(), "p/x", map[string]string{zfs.PropReadOnly: "on"}))
	ok(t, to.Mount(t.Context(), "p/x"))
	d, err := to.Dataset(t.Context(), "p/x")
	ok(t, err)
	aged(t, d.Mountpoint) // which was finished last
	to.Forget(d.GUID)     // what was too young to be trusted
	clean(from)
	clean(to)
	readTo.Store(0)
	ok(t, from.Snapshot(t.Context(), "p/x@same"))
	pull("@1", "same")
	clean(to)
	if n := readTo.Load(); n != 0 {
		t.Errorf("%d directories were read for a snapshot without changes", n)
	}
	ok(t, os.WriteFile(mp+"/d3/e33/f", []byte("last"), 0o644))

	readFrom.Store(0)
	ok(t, from.Unmount(t.Context(), "p/x", false))
	_, err = from.Dataset(t.Context(), "p/x")
	ok(t, err)
	ok(t, from.Set(t.Context(), "p/x", map[string]string{zfs.PropReadOnly: "on"}))
	ok(t, from.Snapshot(t.Context(), "p/x@final"))
	clean(from)
	pull("@same", "final")
	clean(to)
	ok(t, to.Set(t.Context(), "p/x", map[string]string{zfs.PropReadOnly: "off"}))
	clean(to)
	if a, b := readFrom.Load(), readTo.Load(); a > changed+dirs || b > changed {
		t.Errorf("%d and %d directories were read of %d, %d of which have changed", a, b, dirs, changed)
	}
}
