package replicate

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/agent/datasethome"
	"tarn/agent/divergent"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// apart is a host whose only replica has followed a new owner for a while, and which
// keeps what it had alone as one divergent copy.
func apart(t *testing.T) (c *cluster, a *testHost, aside *tarnv1.DivergentCopy) {
	t.Helper()
	c, a, b := forked(t, inMemory)
	a.start()
	c.until("follows the new lineage", inSync(b, a))
	c.until("copy recorded", func() bool { return len(a.report().GetDivergentCopies()) == 1 })
	return c, a, a.report().GetDivergentCopies()[0]
}

func orderFor(d *tarnv1.DivergentCopy) *tarnv1.PurgeOrder {
	return &tarnv1.PurgeOrder{Guid: d.GetGuid(), Dataset: d.GetDataset(), ShareId: d.GetShareId(), ReplicaId: d.GetReplicaId()}
}

func (h *testHost) copies() divergent.Copies { return divergent.New(h.fs, testRoot) }

func TestCopyIsDescribed(t *testing.T) {
	c, a, aside := apart(t)
	if aside.GetGuid() == 0 || aside.GetShareId() != c.share || aside.GetReplicaId() != a.replica || aside.GetBaseGuid() == 0 || aside.GetCreatedAt() == nil {
		t.Errorf("copy %v", aside)
	}
	d, err := a.copies().Detail(t.Context(), zfs.GUID(aside.GetGuid()))
	check(t, err)
	base, ok := zfs.History(a.snapshots(a.dataset())).Find(zfs.GUID(aside.GetBaseGuid()))
	if !ok || d.GetOrigin() != base.FullName() {
		t.Errorf("parted from %v, keeps %q", base, d.GetOrigin())
	}
	last := d.GetSnapshots()[len(d.GetSnapshots())-1]
	if int(d.GetTotal()) != len(d.GetSnapshots()) || last.GetGuid() == 0 || !strings.HasPrefix(last.GetName(), naming.DivergentPrefix) || last.GetHolds()[0] != naming.HoldDivergent {
		t.Errorf("detail %v", d)
	}
	// Every snapshot of the copy can be read, without touching the copy.
	for i, s := range d.GetSnapshots() {
		look := testPool + "/look"
		check(t, a.fs.Clone(t.Context(), aside.GetDataset()+"@"+s.GetName(), look, nil))
		text, err := a.fs.Read(look)
		check(t, err)
		if i == len(d.GetSnapshots())-1 && text != "kept\nlost\ndirty\n" || !strings.HasPrefix("kept\nlost\ndirty\n", text) {
			t.Errorf("snapshot %s holds %q", s.GetName(), text)
		}
		check(t, a.fs.Destroy(t.Context(), look))
	}
	if _, err := a.copies().Detail(t.Context(), 4711); !errors.Is(err, zfs.ErrNotExist) {
		t.Errorf("unknown GUID: %v", err)
	}
	ds, _, _ := a.fs.Peek(a.dataset())
	if _, err := a.copies().Detail(t.Context(), ds.GUID); !errors.Is(err, divergent.ErrNotACopy) {
		t.Errorf("the replica itself: %v", err)
	}
}

// TestPurgeLeavesNothingAndUnpins: the copy goes alone, and what it stood on can be
// removed by retention again, which gave up on it before without trying each minute.
func TestPurgeLeavesNothingAndUnpins(t *testing.T) { everywhere(t, purgeUnpins) }

func purgeUnpins(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	c.until("in sync", inSync(a, b))
	// B is written to behind tarn's back, so that it parts at the present head.
	check(t, b.fs.Write(b.dataset(), "stray", true))
	b.want.ResyncGeneration++
	b.assign(b.want)
	c.until("copy recorded", func() bool { return len(b.report().GetDivergentCopies()) == 1 })
	aside := b.report().GetDivergentCopies()[0]
	for i := range 12 {
		a.write(strings.Repeat("x", i+1))
		c.until("follows", inSync(a, b))
	}
	origin := judged(t, b)[0]
	if origin.GetGuid() != aside.GetBaseGuid() || origin.GetGoes() {
		t.Fatalf("retention would try to destroy the origin of a clone: %v", origin)
	}
	if why := origin.GetCauses()[len(origin.GetCauses())-1]; why.GetReason() != tarnv1.RetentionReason_RETENTION_REASON_CLONED || why.GetDetail() != aside.GetDataset() {
		t.Errorf("the origin stays because of %v", why)
	}
	check(t, b.copies().Purge(t.Context(), orderFor(aside)))
	if _, _, there := b.fs.Peek(aside.GetDataset()); there {
		t.Error("the copy is still there")
	}
	b.worker.Look()
	c.until("no copy is told", func() bool { return len(b.report().GetDivergentCopies()) == 0 })
	// The running worker may have been quicker.
	if oldest := judged(t, b)[0]; oldest.GetGuid() == aside.GetBaseGuid() && !oldest.GetGoes() {
		t.Errorf("retention leaves the origin: %v", oldest)
	}
	check(t, b.copies().Purge(t.Context(), orderFor(aside))) // again: nothing to do
	a.write("more")
	c.until("still follows", inSync(a, b))
	b.clean()
}

// outOfReach refuses to release holds of one dataset, as the helper does when that was given back.
type outOfReach struct {
	divergent.Engine
	dataset string
}

func (e outOfReach) Release(ctx context.Context, tag string, snapshots ...string) error {
	if strings.HasPrefix(snapshots[0], e.dataset+"@") {
		return zfs.ErrPermission
	}
	return e.Engine.Release(ctx, tag, snapshots...)
}

func TestPurgeAfterTheOriginWasGivenBack(t *testing.T) {
	_, a, aside := apart(t)
	a.stop()
	all, _, err := datasethome.PlanLeave(t.Context(), a.fs, testPool)
	check(t, err)
	_, err = datasethome.GiveBack(t.Context(), a.fs, all)
	check(t, err)
	check(t, divergent.New(outOfReach{a.fs, a.dataset()}, testRoot).Purge(t.Context(), orderFor(aside)))
	if _, _, there := a.fs.Peek(aside.GetDataset()); there {
		t.Error("the copy is still there")
	}
	for _, v := range a.snapshots(a.dataset()) {
		if v.UserRefs > 0 {
			t.Errorf("%s still has a hold", v.FullName())
		}
	}
}

// judged is what retention thinks of each snapshot, without what the running worker has
// learned.
func judged(t *testing.T, h *testHost) []*tarnv1.RetentionVerdict {
	t.Helper()
	seen, err := h.worker.cfg.Inventory.Whole(t.Context())
	check(t, err)
	p, err := h.worker.newPruner().Preview(t.Context(), h.want, nil, seen)
	check(t, err)
	return p.GetSnapshots()
}

func TestPurgeObeysItsOrderOnly(t *testing.T) {
	_, a, aside := apart(t)
	ds, _, _ := a.fs.Peek(a.dataset())
	snaps := len(a.snapshots(aside.GetDataset()))
	refuses := func(what string, o *tarnv1.PurgeOrder, class error) {
		t.Helper()
		if err := a.copies().Purge(t.Context(), o); !errors.Is(err, class) {
			t.Errorf("%s: %v, want %v", what, err, class)
		}
		if _, list, there := a.fs.Peek(aside.GetDataset()); !there || len(list) != snaps {
			t.Fatalf("%s: something was destroyed", what)
		}
	}
	o := orderFor(aside)
	o.Guid = uint64(ds.GUID)
	refuses("the replica's own dataset", o, divergent.ErrNotACopy)
	o = orderFor(aside)
	o.ReplicaId = "another"
	refuses("another replica's", o, divergent.ErrNotACopy)
	o = orderFor(aside)
	o.ShareId = "another"
	refuses("another share's", o, divergent.ErrNotACopy)

	last := a.snapshots(aside.GetDataset())[snaps-1].FullName()
	check(t, a.fs.Hold(t.Context(), "tarn.lawyers", last))
	refuses("held by somebody else", orderFor(aside), zfs.ErrHeld)
	check(t, a.fs.Release(t.Context(), "tarn.lawyers", last))
	check(t, a.fs.Clone(t.Context(), last, testRoot+"/look", nil))
	refuses("cloned by somebody", orderFor(aside), zfs.ErrHasClones)
	check(t, a.fs.Destroy(t.Context(), testRoot+"/look"))
	check(t, a.fs.Set(t.Context(), aside.GetDataset(), map[string]string{naming.MarkRole: inventory.RoleReplica}))
	refuses("not marked as a copy", orderFor(aside), divergent.ErrNotACopy)
	check(t, a.fs.Set(t.Context(), aside.GetDataset(), map[string]string{naming.MarkRole: inventory.RoleDivergent}))

	// By whatever name, the GUID counts; the name in the order does not.
	elsewhere := testRoot + "/" + inventory.DivergentDir + "/renamed"
	check(t, a.fs.Rename(t.Context(), aside.GetDataset(), elsewhere))
	o = orderFor(aside)
	check(t, a.copies().Purge(t.Context(), o))
	if _, _, there := a.fs.Peek(elsewhere); there {
		t.Error("renamed copy is still there")
	}
	if err := divergent.New(a.fs, "elsewhere/tarn").Purge(t.Context(), o); !errors.Is(err, divergent.ErrRootGone) {
		t.Errorf("on a pool that is not there: %v", err)
	}
}

// TestPurgeGivesUpToOthers: what a share or another copy was made from stays with those.
func TestPurgeGivesUpToOthers(t *testing.T) {
	_, a, aside := apart(t)
	ctx := context.Background()
	from := aside.GetDataset() + "@" + naming.UserPrefix + "1"
	check(t, a.fs.Snapshot(ctx, from))
	other := layout{pool: testPool, base: testBase, share: "other", replica: "other"}
	check(t, a.fs.Clone(ctx, from, other.dataset(), restingProps(inventory.Marks{Share: "other", Replica: "other", Role: inventory.RolePrimary, Epoch: 1})))
	check(t, a.copies().Purge(ctx, orderFor(aside)))
	if _, _, there := a.fs.Peek(aside.GetDataset()); there {
		t.Error("the copy is still there")
	}
	if text, err := a.fs.Read(other.dataset()); err != nil || text != "kept\nlost\ndirty\n" {
		testenv.Broken(t, "the share made from the copy holds %q, %v", text, err)
	}
	if _, users := zfs.History(a.snapshots(other.dataset())).Named(naming.UserPrefix + "1"); users {
		t.Error("the share made from the copy has a snapshot of another share's user")
	}
}

// TestCrashesOfAPurge kills the process at every storage operation of a purge; the
// next one ends in the same place.
func TestCrashesOfAPurge(t *testing.T) {
	crashes{1, 1, 4}.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c, a, aside := apart(t)
		a.kill()
		dead := a.dieAt(at)
		err := a.copies().Purge(t.Context(), orderFor(aside))
		if (err != nil) != dead.Load() {
			t.Fatal(err)
		}
		a.reborn()
		check(t, a.copies().Purge(t.Context(), orderFor(aside)))
		if _, _, there := a.fs.Peek(aside.GetDataset()); there {
			t.Fatal("the copy is still there")
		}
		for _, v := range a.snapshots(a.dataset()) {
			holds, err := a.fs.Holds(t.Context(), v.FullName())
			check(t, err)
			for _, h := range holds {
				if h.Tag == naming.HoldDivergent {
					t.Errorf("%s is held for a copy that is gone", v.FullName())
				}
			}
		}
		c.until("still follows", inSync(c.hosts[1], a))
		return dead
	})
}
