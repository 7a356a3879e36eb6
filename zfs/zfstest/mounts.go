package zfstest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/zfs"
)

func mountTests() map[string]func(*testing.T, *suite) {
	return map[string]func(*testing.T, *suite){
		"idempotent": testMountIdempotent,
		"busy":       testUnmountBusy,
		"force":      testUnmountForce,
		"readonly":   testReadOnly,
		"root":       testSetRoot,
	}
}

func testMountIdempotent(t *testing.T, s *suite) {
	ctx := t.Context()
	ds, dir := s.create(t, "m")
	writeFile(t, dir+"/f", []byte("1"))
	ok(t, s.Host.Mount(ctx, ds))
	ok(t, s.Host.Unmount(ctx, ds, false))
	ok(t, s.Host.Unmount(ctx, ds, false))
	if s.get(t, ds).Mounted {
		t.Error("mounted after unmount")
	}
	if _, err := os.Stat(dir + "/f"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("file of an unmounted filesystem is reachable: %v", err)
	}
	ok(t, s.Host.Mount(ctx, ds))
	if got := readFile(t, dir+"/f"); string(got) != "1" {
		t.Errorf("after remount: %q", got)
	}
	ok(t, s.Host.Unmount(ctx, ds, false))
	ok(t, s.Host.Set(ctx, ds, map[string]string{zfs.PropCanMount: "off"}))
	fails(t, s.Host.Mount(ctx, ds), zfs.ErrInvalid)
	fails(t, s.Host.Mount(ctx, s.Source+"/none"), zfs.ErrNotExist)
}

func testUnmountBusy(t *testing.T, s *suite) {
	ctx := t.Context()
	ds, dir := s.create(t, "busy")
	f, err := os.Create(dir + "/open")
	ok(t, err)
	fails(t, s.Host.Unmount(ctx, ds, false), zfs.ErrBusy)
	if !s.get(t, ds).Mounted {
		t.Error("a refused unmount leaves the filesystem mounted")
	}
	_, err = f.WriteString("still writing")
	ok(t, errors.Join(err, f.Close()))
	if got := readFile(t, dir+"/open"); string(got) != "still writing" {
		t.Errorf("written through the handle: %q", got)
	}
	ok(t, s.Host.Unmount(ctx, ds, false))
}

// testUnmountForce checks that after a successful forced unmount, a file that is still open cannot
// change the filesystem.
func testUnmountForce(t *testing.T, s *suite) {
	ctx := t.Context()
	ds, dir := s.create(t, "force")
	writeFile(t, dir+"/f", []byte("before"))
	s.snap(t, ds+"@1")
	f, err := os.OpenFile(dir+"/f", os.O_RDWR, 0)
	ok(t, err)
	defer f.Close() //nolint:errcheck // it may be dead
	if err := s.Host.Unmount(ctx, ds, true); err != nil {
		fails(t, err, zfs.ErrBusy) // an engine may fail to force it, but must report that
		return
	}
	_, _ = f.WriteAt([]byte("after!"), 0) // may fail or reach an orphan
	if n := s.written(t, ds); s.get(t, ds).Mounted || s.caps.Written && n != 0 {
		t.Errorf("after a forced unmount: %d written, %+v", n, s.get(t, ds))
	}
	ok(t, s.Host.Mount(ctx, ds))
	if got := readFile(t, dir+"/f"); string(got) != "before" {
		t.Errorf("a stale handle wrote into the filesystem: %q", got)
	}
}

// testSetRoot checks SetRoot. An engine that runs unprivileged keeps its own user as the owner.
func testSetRoot(t *testing.T, s *suite) {
	ctx := t.Context()
	ds, dir := s.create(t, "root")
	want := zfs.RootDir{UID: 1000, GID: 100, Mode: 0o2770}
	look := func() zfs.RootDir {
		t.Helper()
		var st unix.Stat_t
		ok(t, unix.Lstat(s.mountpoint(t, ds), &st))
		return zfs.RootDir{UID: st.Uid, GID: st.Gid, Mode: st.Mode & 0o7777}
	}
	ok(t, s.Host.SetRoot(ctx, ds, want))
	got := look()
	if os.Geteuid() != 0 {
		want = zfs.RootDir{UID: got.UID, GID: got.GID, Mode: want.Mode &^ 0o2000}
	}
	if got != want {
		t.Errorf("root directory is %+v, want %+v", got, want)
	}
	ok(t, s.Host.Set(ctx, ds, map[string]string{zfs.PropReadOnly: "on"}))
	fails(t, s.Host.SetRoot(ctx, ds, zfs.RootDir{Mode: 0o777}), zfs.ErrReadOnly)
	ok(t, s.Host.Set(ctx, ds, map[string]string{zfs.PropReadOnly: "off"}))
	if got := look(); got != want {
		t.Errorf("after it was read-only the root directory is %+v, want %+v", got, want)
	}
	ok(t, s.Host.Unmount(ctx, ds, false))
	fails(t, s.Host.SetRoot(ctx, ds, zfs.RootDir{Mode: 0o777}), zfs.ErrNotMounted)
	if below, err := os.Stat(dir); err == nil && below.Mode().Perm() == 0o777 {
		t.Error("the directory below the mountpoint was changed")
	}
	ok(t, s.Host.Mount(ctx, ds))
	if got := look(); got != want {
		t.Errorf("mounted again the root directory is %+v, want %+v", got, want)
	}
}

// testReadOnly checks that readonly=on does not change the files' attributes, and that a local write
// is either rejected or counted in Written.
func testReadOnly(t *testing.T, s *suite) {
	ctx := t.Context()
	ds, dir := s.create(t, "ro")
	ok(t, os.Mkdir(dir+"/d", 0o770))
	writeFile(t, dir+"/d/f", []byte("x"))
	ok(t, os.Chmod(dir+"/d/f", 0o664))
	before := readTree(t, dir)
	ok(t, s.Host.Set(ctx, ds, map[string]string{zfs.PropReadOnly: "on"}))
	sameTree(t, before, readTree(t, dir))
	s.snap(t, ds+"@1")
	s.transfer(t, ds, "", "1", s.Target+"/ro@1")
	ok(t, s.Host.Mount(ctx, s.Target+"/ro"))
	sameTree(t, before, readTree(t, s.mountpoint(t, s.Target+"/ro")))
	for _, path := range []string{"/d/f", "/new"} {
		if os.WriteFile(dir+path, []byte("stray"), 0o600) == nil && s.caps.Written && s.written(t, ds) == 0 {
			t.Errorf("%s was written to a read-only filesystem, and nobody tells", path)
		}
	}
	ok(t, s.Host.Set(ctx, ds, map[string]string{zfs.PropReadOnly: "off"}))
	writeFile(t, filepath.Join(dir, "d", "f"), []byte("again"))
}
