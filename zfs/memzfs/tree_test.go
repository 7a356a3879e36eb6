package memzfs

import (
	"errors"
	"io"
	"strings"
	"testing"

	"tarn/zfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, err, class error) {
	t.Helper()
	if !errors.Is(err, class) {
		t.Errorf("got %v, want %v", err, class)
	}
}

// newTree returns a host on which tank/a, tank/a/b and tank/a/b/c are mounted.
func newTree(t *testing.T) *Host {
	h := New(1, "tank")
	for _, name := range []string{"tank/a", "tank/a/b", "tank/a/b/c"} {
		must(t, h.Create(t.Context(), name, map[string]string{zfs.PropCanMount: "on"}, false))
	}
	return h
}

func expectMounts(t *testing.T, h *Host, want string) {
	t.Helper()
	var dirs []string
	for _, m := range h.Mounts() {
		dirs = append(dirs, m.Dir)
	}
	if got := strings.Join(dirs, " "); got != want {
		t.Errorf("mounted are %q, want %q", got, want)
	}
}

func TestInheritance(t *testing.T) {
	h := newTree(t)
	must(t, h.Set(t.Context(), "tank/a", map[string]string{
		zfs.PropReadOnly: "on", zfs.PropQuota: "10", zfs.PropMountpoint: "/srv", zfs.PropOwner: "r1",
	}))
	must(t, h.Snapshot(t.Context(), "tank/a/b/c@1"))
	d, versions, _ := h.Peek("tank/a/b/c")
	if !d.ReadOnly || d.Quota != 0 || d.Mountpoint != "/srv/b/c" {
		t.Errorf("got %+v", d)
	}
	if d.User[zfs.PropOwner].Source != zfs.SourceInherited || versions[0].Owner != "r1" {
		t.Errorf("got %v and %+v", d.User, versions)
	}
	refused(t, h.Write("tank/a/b/c", "x", false), zfs.ErrReadOnly)
	must(t, h.Set(t.Context(), "tank/a/b", map[string]string{zfs.PropReadOnly: "off"}))
	must(t, h.Write("tank/a/b/c", "x", false))
}

func TestRenameAndUnmountTakeChildrenAlong(t *testing.T) {
	h := newTree(t)
	h.SetBusy("tank/a/b/c", true)
	refused(t, h.Rename(t.Context(), "tank/a/b", "tank/z"), zfs.ErrBusy)
	refused(t, h.Unmount(t.Context(), "tank/a", false), zfs.ErrBusy)
	h.SetBusy("tank/a/b/c", false)
	refused(t, h.Rename(t.Context(), "tank/a", "tank/a/b/z"), zfs.ErrInvalid)
	must(t, h.Rename(t.Context(), "tank/a/b", "tank/z"))
	expectMounts(t, h, "/tank/z/c /tank/z /tank/a")
	must(t, h.Unmount(t.Context(), "tank/z", false))
	expectMounts(t, h, "/tank/a")
	h.MountAll()
	expectMounts(t, h, "/tank/z/c /tank/z /tank/a")
}

func TestFenceLeavesOnlySparedMountsElsewhere(t *testing.T) {
	h := newTree(t)
	must(t, h.Set(t.Context(), "tank/a/b", map[string]string{zfs.PropSpared: "on"}))
	must(t, h.Set(t.Context(), "tank/a/b/c", map[string]string{zfs.PropMountpoint: "/srv"}))
	h.Fence("tank/a")
	expectMounts(t, h, "/srv")
	must(t, h.Mount(t.Context(), "tank/a"))
	refused(t, h.Write("tank/a", "x", false), zfs.ErrReadOnly)
}

func TestDestroyTree(t *testing.T) {
	h := newTree(t)
	must(t, h.Snapshot(t.Context(), "tank/a/b/c@1"))
	must(t, h.Hold(t.Context(), "keep", "tank/a/b/c@1"))
	refused(t, h.DestroyTree(t.Context(), "tank/a/b"), zfs.ErrHeld)
	must(t, h.Release(t.Context(), "keep", "tank/a/b/c@1"))
	must(t, h.Clone(t.Context(), "tank/a/b/c@1", "tank/a/clone", nil))
	refused(t, h.DestroyTree(t.Context(), "tank/a/b"), zfs.ErrHasClones)
	must(t, h.DestroyTree(t.Context(), "tank/a"))
	if left := h.PeekTree("tank"); len(left) != 1 {
		t.Errorf("left are %v", left)
	}
}

func TestReceiveFollowsARename(t *testing.T) {
	from, to := newTree(t), New(2, "tank")
	send := func(base, name string) io.Reader {
		must(t, from.Write("tank/a", name, false))
		must(t, from.Snapshot(t.Context(), "tank/a@"+name))
		stream, err := from.Send(t.Context(), zfs.SendRequest{Dataset: "tank/a", From: base, To: name})
		must(t, err)
		return stream
	}
	must(t, to.Receive(t.Context(), zfs.ReceiveRequest{Target: "tank/a@1"}, send("", "1")))
	to.SetHooks(func(_ int, op, _ string) error {
		if op == "received" {
			return to.Rename(t.Context(), "tank/a", "tank/z")
		}
		return nil
	}, nil)
	must(t, to.Receive(t.Context(), zfs.ReceiveRequest{Target: "tank/a@2"}, send("@1", "2")))
	if _, _, again := to.Peek("tank/a"); again || to.Lying("tank/z") != "12" {
		t.Errorf("got %v", to.PeekTree("tank"))
	}
}
