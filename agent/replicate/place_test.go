package replicate

import (
	"errors"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

const threeDays = "day 0\nday 1\nday 2\n"

// inPlace makes the host keep its replica under name, mounted at path. Call it before start.
func (h *testHost) inPlace(name, path string) {
	h.c.t.Helper()
	_, directory := h.fs.(*dirStorage)
	if h.place, h.path = name, path; directory {
		h.path = ""
	}
	if h.places != nil {
		return
	}
	store, err := inplace.Open(inplace.Config{Dir: h.c.t.TempDir(), Engine: h.fs, Bases: map[string]string{h.root(): "/" + h.root()}, NoPaths: directory})
	h.c.must(err)
	h.places = store
}

func (h *testHost) peek() zfs.Dataset {
	d, _, _ := h.fs.Peek(h.dataset())
	return d
}

// pairInPlace adopts a dataset in place, and gives it a new copy whose parent does not exist yet.
func pairInPlace(t *testing.T, on maker) (c *cluster, a, b *testHost) {
	return newClusterOn(t, on, 2).adoptInPlace()
}

func (c *cluster) adoptInPlace() (_ *cluster, a, b *testHost) {
	a, b = c.hosts[0], c.hosts[1]
	a.foreign(foreignName)
	a.inPlace(foreignName, "/"+foreignName)
	b.inPlace(testPool+"/backup/data", "/"+foreignName)
	a.lease.set(1)
	a.assign(manages(a.active(1), foreignName))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	c.until("in sync", inSync(a, b))
	return c, a, b
}

func TestAdoptionInPlaceNeedsNoUnmount(t *testing.T) {
	c := newCluster(t, 1)
	a := c.hosts[0]
	a.foreign(foreignName)
	before := a.portrait(foreignName)
	a.mem.SetBusy(foreignName, true)
	a.inPlace(foreignName, "/"+foreignName)
	a.assign(manages(a.active(1), foreignName))
	a.start()
	c.until("a first report", func() bool { return a.worker.Report() != nil })
	if now := a.portrait(foreignName); now != before || a.report().GetReady() {
		t.Errorf("without a lease it was\n%s\nand is\n%s", before, now)
	}
	a.lease.set(1)
	c.until("writable", func() bool { return a.report().GetWritable() })
	if d := a.peek(); d.CanMount != noauto || inventory.PlacedBy(d, a.root()) != a.replica || inventory.PlacedBy(d, testPool+"/other") != "" {
		t.Errorf("the dataset is %+v", d)
	}
	a.lease.set(0)
	a.assign(manages(a.assignment(tarnv1.Role_ROLE_RELEASING, 1), foreignName))
	c.until("given back", func() bool { return a.report().GetGone() })
	if now := a.portrait(foreignName); now != before {
		t.Errorf("was\n%s\nis\n%s", before, now)
	}
	if _, held := a.places.(*inplace.Store).Of(foreignName); held {
		t.Error("the place is still claimed")
	}
}

func TestPromotionInPlaceKeepsThePath(t *testing.T) {
	plainly(t, func(t *testing.T, on maker) {
		c, a, b := pairInPlace(t, on)
		c.activate(b, a, 2, c.demote(a, b, 1))
		b.write("promoted\n")
		c.until("the old owner follows", inSync(b, a))
		if got, _ := a.fs.Read(foreignName); got != threeDays+"promoted\n" {
			testenv.Broken(t, "the old owner has %q", got)
		}
		if d := b.peek(); b.path != "" && d.Mountpoint != b.path || !d.Mounted {
			t.Errorf("the new owner is %+v", d)
		}
	})
}

func TestDivergedReplicaReturnsToItsPlace(t *testing.T) {
	t.Run("the share's path", func(t *testing.T) { divergedInPlace(t, "/"+foreignName, "/"+foreignName) })
	t.Run("its own path", func(t *testing.T) { divergedInPlace(t, "", "/srv/own") })
}

func divergedInPlace(t *testing.T, shared, at string) {
	c, a, b := pairInPlace(t, inMemory)
	b.kill()
	base := zfs.GUID(b.head())
	a.write("never sent\n")
	a.kill()
	a.path = shared
	c.must(errors.Join(a.fs.Unmount(t.Context(), foreignName, false), a.fs.Set(t.Context(), foreignName, map[string]string{zfs.PropMountpoint: at})))
	b.start()
	c.activate(b, a, 2, base)
	b.write("later\n")
	a.start()
	c.until("the old owner follows", func() bool { return inSync(b, a)() && len(a.report().GetDivergentCopies()) == 1 && a.peek().Mounted })
	aside, _, _ := a.fs.Peek(a.report().GetDivergentCopies()[0].GetDataset())
	if got, _ := a.fs.Read(aside.Name); got != threeDays+"never sent\n" || aside.Mountpoint == at || a.heard("full") > 0 {
		testenv.Broken(t, "%q is aside at %s, after the steps %v", got, aside.Mountpoint, a.steps)
	}
	if d := a.peek(); d.Mountpoint != at || inventory.PlacedBy(d, a.root()) != a.replica {
		t.Errorf("the replica is %+v", d)
	}
}

// TestOwnerInPlaceHasNoHolds: a hold would make a user's zfs destroy -r fail. The base of a peer that is
// away stays all the same.
func TestOwnerInPlaceHasNoHolds(t *testing.T) {
	c, a, b := pairInPlace(t, inMemory)
	c.activate(b, a, 2, c.demote(a, b, 1))
	b.write("one\n")
	c.until("in sync", inSync(b, a))
	a.kill()
	base := zfs.GUID(a.head())
	for range 3 * pruneAfter {
		head := b.head()
		b.write("more\n")
		c.until("a snapshot", func() bool { return b.head() != head })
	}
	c.until("no holds", func() bool { return len(b.tags()) == 0 })
	versions := zfs.History(b.snapshots(b.dataset()))
	if _, kept := versions.Find(base); !kept || len(versions) > 3*pruneAfter || !slices.ContainsFunc(versions, func(v zfs.Version) bool { return naming.CursorOwner(v) == a.replica }) {
		t.Errorf("the base is %v, and the owner has %v", base, versions)
	}
}

// TestRenamedInPlaceIsFollowed also gives the old name to another dataset, which must stay untouched.
func TestRenamedInPlaceIsFollowed(t *testing.T) {
	c, a, b := pairInPlace(t, inMemory)
	established := manages(a.active(1), foreignName)
	established.Established = true
	a.assign(established)
	a.kill()
	c.must(errors.Join(a.fs.Unmount(t.Context(), foreignName, false), a.fs.Rename(t.Context(), foreignName, testPool+"/new name")))
	a.foreign(foreignName)
	other := a.portrait(foreignName)
	if name := inventory.Locate(t.Context(), a.fs, a.replica, foreignName); name != testPool+"/new name" || inventory.Locate(t.Context(), a.fs, "none", foreignName) != "" {
		t.Errorf("the dead-man would fence %q", name)
	}
	a.start()
	c.until("the new name is reported", func() bool { return a.report().GetMovedTo().GetDataset() == testPool+"/new name" })
	if _, err := a.worker.Grant(b.id); err == nil || a.report().GetMovedTo().GetPath() != "/tank/new name" || a.report().GetError() != nil {
		t.Errorf("the other dataset may be pulled (%v), or the report is wrong: %v", err, a.report())
	}
	a.kill()
	a.inPlace(testPool+"/new name", "/tank/new name")
	established.Dataset, established.Path, b.path = a.place, a.path, a.path
	b.assign(b.secondary(1, a))
	a.start()
	c.until("writable", func() bool { return a.report().GetWritable() })
	a.write("renamed\n")
	c.until("the copy follows, also to the path", func() bool { return inSync(a, b)() && b.report().GetMountpoint() == a.path })
	if now := a.portrait(foreignName); now != other || b.heard("full") != 1 {
		t.Errorf("the copy took the steps %v; the other dataset was\n%s\nand is\n%s", b.steps, other, now)
	}
}

// A listing can miss a dataset that is being renamed. Here the search misses it below the staging datasets.
func TestSwappedNameIsFollowedAfterAMissedSearch(t *testing.T) {
	c, a, _ := pairInPlace(t, inMemory)
	established := manages(a.active(1), foreignName)
	established.Established = true
	a.assign(established)
	a.kill()
	hidden := a.root() + "/" + inventory.StagingDir + "/hidden"
	_ = a.fs.Create(t.Context(), path.Dir(hidden), nil, true) // it may exist
	c.must(errors.Join(a.fs.Unmount(t.Context(), foreignName, false), a.fs.Rename(t.Context(), foreignName, hidden)))
	a.start()
	c.until("it is missing", func() bool { return a.report().GetError() != nil })
	other := inventory.Marks{Share: "other", Replica: "other", Role: inventory.RolePrimary, Epoch: 1}
	c.must(errors.Join(a.fs.Rename(t.Context(), hidden, testPool+"/swapped"), a.fs.Create(t.Context(), foreignName, other.Properties(), false)))
	c.until("the new name is reported", func() bool { return a.report().GetMovedTo().GetDataset() == testPool+"/swapped" })
}

// The copy pulls before the owner's worker has noticed that another dataset has taken its name.
func TestCopyIsNotComparedWithAnotherDatasetOfTheSameName(t *testing.T) {
	c, a, b := pairInPlace(t, inMemory)
	established := manages(a.active(1), foreignName)
	established.Established = true
	a.assign(established)
	b.kill()
	head := a.report().GetHeadGuid()
	a.write("new\n")
	c.until("a snapshot", func() bool { return a.report().GetHeadGuid() != head })
	grant, err := a.worker.Grant(b.id)
	c.must(errors.Join(err, a.fs.Unmount(t.Context(), foreignName, false), a.fs.Rename(t.Context(), foreignName, testPool+"/new name")))
	a.foreign(foreignName)
	a.staleGrant.Store(&grant)
	b.start()
	c.until("a pull", func() bool { return b.report().GetError() != nil || b.heard("full") > 1 })
	if aside := b.report().GetDivergentCopies(); len(aside) > 0 || b.heard("full") != 1 || b.report().GetHeadGuid() != head {
		t.Errorf("the copy took the steps %v, and has put aside %v: %v", b.steps, aside, b.report())
	}
}

// TestUnmountedInPlaceIsLeftAlone: a mount or a snapshot would make a running zfs destroy -r fail.
func TestUnmountedInPlaceIsLeftAlone(t *testing.T) {
	c, a, _ := pairInPlace(t, inMemory)
	c.must(a.fs.Unmount(t.Context(), foreignName, false))
	c.until("the unmount is reported", func() bool { return strings.Contains(a.report().GetError().GetMessage(), errUnmounted.Error()) })
	if _, tracked := a.worker.cfg.Cadence.Tracking(a.replica); tracked || a.peek().Mounted || a.report().GetWritable() {
		t.Errorf("it is tracked (%v), or served: %v", tracked, a.report())
	}
}

func TestTakenNameOrPathOfACopy(t *testing.T) {
	c := newCluster(t, 2)
	a, b := c.hosts[0], c.hosts[1]
	taken := filepath.Join(t.TempDir(), "file")
	c.must(os.WriteFile(taken, nil, 0o600))
	b.foreign(foreignName)
	before := b.portrait(foreignName)
	b.inPlace(foreignName, filepath.Dir(taken))
	a.lease.set(1)
	a.assign(a.active(1))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	says := func(text string) func() bool {
		return func() bool { return strings.Contains(b.report().GetError().GetMessage(), text) }
	}
	c.until("the name is refused", says("exists, and is not this replica's"))
	if now := b.portrait(foreignName); now != before {
		t.Errorf("was\n%s\nis\n%s", before, now)
	}
	c.must(errors.Join(b.fs.Unmount(t.Context(), foreignName, false), b.fs.Rename(t.Context(), foreignName, testPool+"/away")))
	c.until("the path is refused", says("would hide the files there"))
	c.must(os.Remove(taken))
	c.until("in sync at the path", func() bool { return inSync(a, b)() && b.report().GetMountpoint() == b.path })
}

// TestCrashesInPlace kills the process at every storage operation of an adoption in place and of its end.
func TestCrashesInPlace(t *testing.T) {
	t.Parallel()
	crashes{1, 1, 4}.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c := newCluster(t, 1)
		a := c.hosts[0]
		a.foreign(foreignName)
		before := a.portrait(foreignName)
		a.mem.SetBusy(foreignName, true)
		a.inPlace(foreignName, "/"+foreignName)
		a.lease.set(1)
		a.assign(manages(a.active(1), foreignName))
		dead := a.dieAt(at)
		a.start()
		writable, gone := func() bool { return a.report().GetWritable() }, func() bool { return a.report().GetGone() }
		c.recover(a, dead.Load, writable)
		c.until("adopted", writable)
		a.assign(manages(a.assignment(tarnv1.Role_ROLE_RELEASING, 1), foreignName))
		c.recover(a, dead.Load, gone)
		c.until("given back", gone)
		if now := a.portrait(foreignName); now != before {
			t.Fatalf("was\n%s\nis\n%s", before, now)
		}
		return dead
	})
}

// TestInPlaceOnZFS writes through one open file from before the adoption until the copy is in sync. With
// the kernel's ZFS, the user then destroys the dataset.
func TestInPlaceOnZFS(t *testing.T) {
	c := newClusterOn(t, onPools, 2)
	a, b := c.hosts[0], c.hosts[1]
	name := a.pool + "/data"
	a.foreign(name)
	c.must(a.fs.Release(t.Context(), "zrepl_STEP_J_push", name+"@daily-1"))
	a.inPlace(name, "")
	b.inPlace(b.pool+"/copies/data", "")
	open, err := os.OpenFile(filepath.Join(a.peek().Mountpoint, testFile), os.O_WRONLY|os.O_APPEND, 0)
	c.must(err)
	defer open.Close()
	a.lease.set(1)
	a.assign(manages(a.active(1), name))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	c.until("writable", func() bool { return a.report().GetWritable() })
	for range pruneAfter + 1 {
		_, err = open.WriteString("still open\n")
		c.must(errors.Join(err, open.Sync()))
		c.until("in sync", inSync(a, b))
	}
	if !realzfs.Kernel() { // zfs-fuse has no bookmarks, so the base is held
		return
	}
	c.until("a bookmark marks the base", func() bool {
		versions, err := a.fs.Versions(t.Context(), name)
		return err == nil && slices.ContainsFunc(versions, func(v zfs.Version) bool { return naming.CursorOwner(v) == b.replica })
	})
	c.must(open.Close())
	c.until("zfs destroy -r works", func() bool { // a hold would stay, but a running zfs send ends
		out, err := exec.Command("zfs", "destroy", "-r", name).CombinedOutput()
		if err != nil {
			t.Logf("zfs destroy -r: %v: %s", err, out)
		}
		return err == nil
	})
}
