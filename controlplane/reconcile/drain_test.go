package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// copies counts what a share could be served from without loss.
func (w *world) copies(share string) int {
	n := 0
	for _, r := range w.fsm.View().ReplicasOfShare(share) {
		switch r.GetReplicaState() {
		case tarnv1.ReplicaState_REPLICA_STATE_ACTIVE, tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
			n++
		}
	}
	return n
}

// drainWorld has shares of all kinds on host a: as owner, as secondary, as the only
// copy, and one that cannot be replicated.
func drainWorld(t *testing.T) (w *world, copies map[string]int) {
	t.Helper()
	w = newWorld(t)
	for i, name := range []string{"a", "b", "c", "d"} {
		w.addHost(name, "z"+string(rune('1'+i%2)), tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	copies = map[string]int{"owned": 2, "second": 2, "three": 3, "dr": 2, "alone": 1, "plain": 0}
	w.addShare("owned", "a", "readable", 10*time.Second)
	w.addShare("second", "b", "readable", 10*time.Second)
	w.addShare("three", "a", "readable", time.Minute)
	w.addShare("dr", "a", "dr", 10*time.Second)
	w.addShare("alone", "a", "readable", 10*time.Second)
	w.addShare("plain", "a", "plain", 10*time.Second)
	w.run(2 * time.Second)
	w.addSnapshot("owned", "snap")
	for _, r := range [][2]string{{"owned", "b"}, {"second", "a"}, {"three", "b"}, {"three", "c"}, {"dr", "d"}} {
		if res := w.addReplica(r[0], r[1]); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	w.run(time.Minute)
	for share, want := range copies {
		if n := w.copies(share); n != want {
			t.Fatalf("share %s begins with %d copies, want %d", share, n, want)
		}
	}
	return w, copies
}

// TestDrainLosesNoCopyOfAnyShare drains a host of everything, under writes, and
// counts at every moment.
func TestDrainLosesNoCopyOfAnyShare(t *testing.T) {
	w, copies := drainWorld(t)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	for range 20 * 60 {
		for _, h := range w.hosts {
			for _, r := range h.data {
				r.dirty = r.dirty || h.w.now.Second()%7 == 0
			}
		}
		w.run(time.Second)
		for share, want := range copies {
			if n := w.copies(share); n < want {
				t.Fatalf("share %s is down to %d copies, want %d", share, n, want)
			}
		}
	}
	for share, want := range copies {
		if n, all := w.copies(share), len(w.fsm.View().ReplicasOfShare(share)); n != want || share != "plain" && all != want {
			t.Errorf("share %s ends with %d copies of %d replicas, want %d", share, n, all, want)
		}
		if left := w.replicaOn(share, "a"); left != nil && share != "plain" {
			t.Errorf("share %s is still on the drained host: %v", share, left)
		}
	}
	blockers := DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a")
	if len(blockers) != 1 || !strings.Contains(blockers[0], "plain") {
		t.Errorf("the drain waits for %q, want the unreplicated share alone", blockers)
	}
	snap, _ := w.fsm.View().Snapshot("snap")
	for _, r := range w.fsm.View().ReplicasOfShare("owned") {
		if inst, ok := w.fsm.View().InstanceOn(snap.GetId(), r.GetId()); !ok || inst.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			t.Errorf("the snapshot is not on %s: %v", r.GetId(), inst)
		}
	}
}

// TestDrainOfASilentHostSaysWhomItWaitsFor: a replica that is replaced elsewhere leaves when
// its host is heard of again.
func TestDrainOfASilentHostSaysWhomItWaitsFor(t *testing.T) {
	w, _ := drainWorld(t)
	w.hosts["a"].cut = true
	w.run(time.Minute)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	w.run(5 * time.Minute)
	said := strings.Join(DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a"), "\n")
	left := w.replicaOn("second", "a")
	for _, want := range []string{"`tarn replica delete " + left.GetId() + " --force`", "`tarn host failover a`"} {
		if left == nil || !strings.Contains(said, want) {
			t.Errorf("the drain does not say %s:\n%s", want, said)
		}
	}
}

// TestDrainStopsFewSharesAtATime: a host cannot unmount a hundred shares at once, and nobody
// can write to them until it has.
func TestDrainStopsFewSharesAtATime(t *testing.T) {
	const shares = 50
	w := newWorld(t)
	for _, name := range []string{"a", "b", "c"} {
		w.addHost(name, "z-"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	for i := range shares {
		w.addShare(fmt.Sprintf("s%d", i), "a", "readable", 10*time.Second)
	}
	w.run(time.Minute)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	most := 0
	for range 600 {
		w.run(tick)
		stopped, prepared := 0, 0
		for s := range w.fsm.View().Shares() {
			if s.GetFencing().GetPreparing() != nil {
				prepared++
			}
			if s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
				stopped++
			}
		}
		if prepared > PreparesAtOnce {
			t.Fatalf("%d promotions are prepared at the same time", prepared)
		}
		most = max(most, stopped)
	}
	if most != stopsAtOnce {
		t.Errorf("%d shares were stopped at the same time, want %d", most, stopsAtOnce)
	}
	for r := range w.fsm.View().ReplicasOnHost("a") {
		t.Errorf("%s is still there: %v", r.GetId(), r.GetStatus())
	}
}

// TestIdleShareWaitsForNoLag: a target learns only now and then that it lacks nothing.
func TestIdleShareWaitsForNoLag(t *testing.T) {
	for _, c := range []struct{ idle, written, begins bool }{{true, false, true}, {false, false, false}, {true, true, false}} {
		w := two(t)
		w.run(5 * time.Second)
		w.hosts["a"].idle, w.hosts["a"].data["s-a"].dirty, w.hosts["b"].alone = c.idle, c.written, true
		w.run(littleBehind + time.Second)
		w.promoteFor(time.Minute, true)
		w.run(time.Second)
		if began := w.fencing().GetPreparing() == nil; began != c.begins {
			t.Errorf("%+v: %v", c, w.fencing())
		}
	}
}

func TestDrainMovesNoShareToAnEvacuatedHost(t *testing.T) {
	w := zoneWorld(t, "a b")
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	for i := 0; i < 100 && w.replicaOn("s", "b") == nil; i++ {
		w.run(100 * time.Millisecond)
	}
	w.setEvacuated("b", true)
	w.after(10*time.Minute, "A b")
	said := strings.Join(DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a"), "\n")
	if !strings.Contains(said, "`tarn host failback b`") {
		t.Errorf("the drain waits for %q", said)
	}
	w.setEvacuated("b", false)
	w.after(10*time.Minute, "B")
}
