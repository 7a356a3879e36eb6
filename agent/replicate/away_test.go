package replicate

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// rewrite replaces what the share's one file holds by n bytes that fit no chunk
// of before.
func (h *testHost) rewrite(round, n int) {
	h.c.t.Helper()
	h.write(strings.Repeat(fmt.Sprintf("round %d ", round), n/8))
}

// kinds remembers the kinds of the steps that a worker pulled.
func (h *testHost) kinds() map[string]int {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	all := map[string]int{}
	maps.Copy(all, h.steps)
	return all
}

func TestLongAbsenceCostsTheSourceABookmark(t *testing.T) {
	everywhere(t, longAbsence)
}

// longAbsence: a replica is away for longer than its budget. The source goes on
// pruning, and the replica goes on from a bookmark, not from nothing.
func longAbsence(t *testing.T, on maker) {
	c := newClusterOn(t, on, 2)
	a, b := c.hosts[0], c.hosts[1]
	a.away = time.Nanosecond
	a.lease.set(1)
	a.assign(a.active(1))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	c.until("active is writable", func() bool { return a.report().GetWritable() })
	a.write("before\n")
	c.until("in sync", inSync(a, b))
	base := zfs.GUID(b.head())
	b.kill()
	as := a.active(1)
	as.ProtectedGuids = []uint64{uint64(base)} // by the control plane, for b
	a.assign(as)
	present := func() (snapshot, cursor bool) {
		for _, v := range a.snapshots(a.dataset()) {
			snapshot = snapshot || v.Kind == zfs.KindSnapshot && v.GUID == base
			cursor = cursor || v.GUID == base && naming.CursorOwner(v) == b.replica
		}
		return snapshot, cursor
	}
	for round := range 12 {
		a.rewrite(round, 4096)
		c.until("in a snapshot", func() bool {
			tr, _ := a.worker.cfg.Cadence.Tracking(a.replica)
			return tr.Dirty == 0 && tr.Taken > uint64(round)
		})
	}
	c.until("the base has become a bookmark", func() bool {
		snapshot, cursor := present()
		return !snapshot && cursor
	})
	before := b.kinds()
	b.start()
	c.until("in sync again", inSync(a, b))
	if after := b.kinds(); after["bookmark"] == before["bookmark"] || after["full"] != before["full"] {
		t.Errorf("steps before the absence %v, after it %v", before, after)
	}
	for round := range pruneAfter { // so that retention runs
		a.rewrite(100+round, 64)
		c.until("in sync", inSync(a, b))
	}
	c.until("the cursor goes once it is passed", func() bool {
		_, cursor := present()
		return !cursor
	})
	if len(b.report().GetDivergentCopies()) != 0 {
		t.Errorf("copies put aside: %v", b.report().GetDivergentCopies())
	}
	a.clean()
	b.clean()
}

// TestWorkIsTold walks a demotion, a seal and a cut receive that has to be dropped,
// and looks at what the hooks heard.
func TestWorkIsTold(t *testing.T) {
	c, a, b := pair(t)
	a.write(strings.Repeat("data", 1<<10))
	c.until("in sync", inSync(a, b))
	c.demote(a, b, 1)
	c.until("demotion told", func() bool { return a.heard("fence demote") == 1 })
	a.lease.set(0)
	if b.heard("bytes") < 4<<10 {
		t.Errorf("%d bytes told of a copy of 4 KiB", b.heard("bytes"))
	}
	f := b.assignment(tarnv1.Role_ROLE_FENCED, 1)
	f.OpId, f.Seal = "seal", true
	b.assign(f)
	c.until("seal told", func() bool { return b.heard("fence seal") == 1 })
}

// TestLostLeaseIsTold: the end of a lease is an action that people count.
func TestLostLeaseIsTold(t *testing.T) {
	c, a, b := pair(t)
	a.write("data")
	c.until("in sync", inSync(a, b))
	a.lease.set(0)
	c.until("told", func() bool { return a.heard("fence suspend") == 1 && !a.report().GetWritable() })
	if a.heard("fence failed") != 0 {
		t.Error("a failure is told that was none")
	}
}

// TestDroppedHalfIsTold: half a stream that is thrown away is counted by what its
// token says had arrived.
func TestDroppedHalfIsTold(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	d := zfs.Dataset{Name: b.dataset(), ResumeToken: `{"Offset": 77}`}
	if err := b.worker.abort(t.Context(), &d, "role"); err != nil || b.heard("discarded role") != 77 {
		t.Errorf("%v, %d bytes told", err, b.heard("discarded role"))
	}
}

// unloggedHead lets b receive a user's snapshot that the Raft log does not have as its head, and go away.
func unloggedHead(t *testing.T, on maker) (c *cluster, a, b *testHost, logged uint64) {
	c, a, b = pairOn(t, on)
	a.write("logged\n")
	c.until("in sync", inSync(a, b))
	logged = b.head()
	as := a.activeWithPeerAt(logged)
	as.Snapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s"}}
	a.assign(as)
	c.until("the copy has the user's snapshot", func() bool {
		return zfs.History(b.snapshots(b.dataset())).Newest().Name == naming.UserPrefix+"s" && inSync(a, b)()
	})
	b.kill()
	return c, a, b, logged
}

func (h *testHost) activeWithPeerAt(head uint64) *tarnv1.Assignment {
	as := h.active(1)
	as.Peers[0].HeadGuid, as.ProtectedGuids = head, []uint64{head}
	return as
}

// snapshotAgain writes, and waits for the snapshot of that.
func (h *testHost) snapshotAgain(round int) {
	before := zfs.History(h.snapshots(h.dataset())).Newest().GUID
	h.rewrite(round, 64)
	h.c.until("in a snapshot", func() bool { return zfs.History(h.snapshots(h.dataset())).Newest().GUID != before })
}

func (c *cluster) returnsWithoutDiverging(a, b *testHost) {
	b.start()
	c.until("in sync again", inSync(a, b))
	if aside := b.report().GetDivergentCopies(); len(aside) != 0 {
		c.t.Errorf("copies put aside: %v", aside)
	}
}

func TestAbsentCopyContinuesFromADeletedSnapshot(t *testing.T) {
	everywhere(t, func(t *testing.T, on maker) {
		c, a, b, logged := unloggedHead(t, on)
		a.snapshotAgain(0)
		as := a.activeWithPeerAt(logged)
		as.RemovedSnapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "s", Guid: b.head()}}
		a.assign(as)
		c.until("removed", func() bool { s := a.report().GetSnapshots(); return len(s) == 1 && s[0].GetRemoved() })
		c.returnsWithoutDiverging(a, b)
	})
}

func TestAbsentCopyContinuesAfterARestartOfItsSource(t *testing.T) {
	everywhere(t, func(t *testing.T, on maker) {
		c, a, b := pairOn(t, on)
		a.write("logged\n")
		c.until("in sync", inSync(a, b))
		a.assign(a.activeWithPeerAt(b.head()))
		a.snapshotAgain(0)
		c.until("in sync", inSync(a, b))
		b.kill()
		a.kill()
		a.start()
		c.until("writable", func() bool { return a.report().GetWritable() })
		for round := range 2 * pruneAfter {
			a.snapshotAgain(1 + round)
		}
		c.until("retention has run", func() bool { return len(zfs.History(a.snapshots(a.dataset())).Snapshots()) < 2*pruneAfter })
		c.returnsWithoutDiverging(a, b)
	})
}
