package replicate

import (
	"strings"
	"sync/atomic"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// reverted gives a host its assignment under an epoch that goes back to a snapshot.
func (h *testHost) reverted(as *tarnv1.Assignment, epoch, guid uint64, owner *testHost) {
	as.Lineage = []*tarnv1.LineageEntry{{Epoch: epoch, OwnerReplicaId: owner.replica, BaseGuid: guid, Reverted: true}}
	h.want = as
	h.assign(as)
}

// TestCrashesOfARevert kills the process of the active replica at every storage operation of
// a revert. Its copy hears of the revert first, and must not get the old data again. Both end
// with the snapshot's content, and keep aside what was written after it.
func TestCrashesOfARevert(t *testing.T) {
	t.Run("memory", func(t *testing.T) { crashesOfARevert(t, inMemory, crashes{1, 1, 4}) })
	t.Run("encrypted", func(t *testing.T) { crashesOfARevert(t, encrypted, crashes{2, 5, 4}) })
	t.Run("dirzfs", func(t *testing.T) { crashesOfARevert(t, onHookedDirectory, crashes{2, 3, 4}) })
	t.Run("zfs", func(t *testing.T) {
		realzfs.Require(t)
		crashesOfARevert(t, onHookedPools, crashes{1, realStride(), 1})
	})
}

func crashesOfARevert(t *testing.T, on maker, points crashes) {
	points.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c, a, b := pairOn(t, on)
		a.write("kept\n")
		c.until("in sync", inSync(a, b))
		// Retention could otherwise remove it before the host hears of the revert.
		target := zfs.History(a.snapshots(a.dataset())).Newest()
		c.must(a.fs.Hold(t.Context(), "wanted", target.FullName()))
		kept := uint64(target.GUID)
		a.write("later\n")
		c.until("in sync again", func() bool { return a.head() != kept && inSync(a, b)() })
		b.reverted(b.secondary(2, a), 2, kept, a)
		c.until("the copy has heard of the revert", func() bool { return b.report().GetObservedEpoch() == 2 })
		a.write("dirty\n")
		dead := a.dieAt(at)
		a.lease.set(2)
		a.reverted(a.active(2), 2, kept, a)
		back := func() bool { return a.report().GetWritable() && a.report().GetObservedEpoch() == 2 }
		c.recover(a, dead.Load, back)
		c.until("served again", back)
		c.reads(a, a.dataset(), "kept\n")
		a.write("new\n")
		c.until("the copy follows", inSync(a, b))
		c.reads(b, b.dataset(), "kept\nnew\n")
		for h, text := range map[*testHost]string{a: "kept\nlater\ndirty\n", b: "kept\nlater\n"} {
			c.until("copy recorded", func() bool { return len(h.report().GetDivergentCopies()) == 1 })
			c.reads(h, h.report().GetDivergentCopies()[0].GetDataset(), text)
		}
		a.clean()
		return dead
	})
}

// TestRevertOfAFullShare: its quota refuses the snapshot of what is put aside.
func TestRevertOfAFullShare(t *testing.T) {
	c, a, b := pairOn(t, onHookedDirectory)
	a.write("kept\n")
	c.until("in sync", inSync(a, b))
	kept := a.head()
	c.must(a.fs.Set(t.Context(), a.dataset(), map[string]string{zfs.PropRefQuota: "65536"}))
	a.write(strings.Repeat("full\n", 1<<16))
	a.lease.set(2)
	a.reverted(a.active(2), 2, kept, a)
	c.until("served again", func() bool { return a.report().GetWritable() && a.report().GetObservedEpoch() == 2 })
	c.reads(a, a.dataset(), "kept\n")
}

// TestRevertIsGivenUp where somebody has destroyed the snapshot.
func TestRevertIsGivenUp(t *testing.T) {
	c, a, b := pairOn(t, inMemory)
	a.write("kept\n")
	a.lease.set(2)
	a.reverted(a.active(2), 2, 12345, a)
	c.until("the way out is named", func() bool { return strings.Contains(a.report().GetError().GetMessage(), "reset-state") })
	c.must(a.fs.Snapshot(t.Context(), a.dataset()+"@tarn-divergent-1")) // as a revert leaves it that got further
	a.lease.set(3)
	a.assign(a.active(3))
	b.assign(b.secondary(3, a))
	c.until("served again", func() bool { return a.report().GetWritable() && a.report().GetObservedEpoch() == 3 })
	c.until("the copy can take over", func() bool { return inSync(a, b)() && b.report().GetReady() && b.report().GetObservedEpoch() == 3 })
	c.reads(a, a.dataset(), "kept\n")
}

// TestRevertToAStateThatIsGoneIsRefused so that the leader cancels it. Retention may run after the host has listed its states.
func TestRevertToAStateThatIsGoneIsRefused(t *testing.T) {
	c, a, _ := pairOn(t, inMemory)
	a.lease.set(2)
	reverting := a.active(2)
	reverting.Reverting = true
	a.reverted(reverting, 2, 12345, a)
	c.until("it is refused", func() bool { return a.report().GetRefusedRevertEpoch() == 2 })
	if e := a.report().GetError(); e.GetCode() != tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DIVERGED || !e.GetRetrying() {
		t.Errorf("it reports %v", e)
	}
}
