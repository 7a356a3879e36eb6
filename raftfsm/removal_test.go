package raftfsm

import (
	"fmt"
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func removalsOf(v *View) (ids []string) {
	for o := range v.Removals() {
		ids = append(ids, o.GetHostId()+" "+o.GetReplicaId())
	}
	return ids
}

func purgeOf(host, replica string) *raftv1.PurgeUnknownReplica {
	return &raftv1.PurgeUnknownReplica{Order: &tarnv1.PurgeOrder{HostId: host, Pool: "p1", ShareId: "s", ReplicaId: replica, Reason: "seen"}}
}

// TestForceDoesNotWaitButDeletes: the record is gone at once, and the host is told to destroy
// the data until it has confirmed.
func TestForceDoesNotWaitButDeletes(t *testing.T) {
	n := world(t)
	n.replicated("s", "dr")
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	host := n.getReplica("s-r2").GetHostId()
	before, _ := n.f.View().HostRevision(host)
	if res := n.by("alice", &raftv1.DeleteReplica{Id: "s-r2", Force: true}); res.Err != nil {
		t.Fatal(res.Err)
	}
	o, ordered := n.f.View().Removal("s-r2")
	if !ordered || o.GetHostId() != host || o.GetShareId() != "s" || o.GetPool() == "" || o.GetEpoch() != 1 || !o.GetKeepUnsent() || o.GetRequestedBy() != "alice" {
		t.Fatalf("order %v", o)
	}
	if after, _ := n.f.View().HostRevision(host); after <= before {
		t.Error("the host is not told")
	}
	n.refused(FailedPrecondition, "id", &raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "s-r2", ShareId: "s", HostId: host, Pool: o.GetPool()}})
	if got := removalsOf(restored(t, dump(t, n.f.View())).View()); len(got) != 1 {
		t.Errorf("after a snapshot: %v", got)
	}
	checkInvariants(t, n.f.View())
	n.drops(&raftv1.Transitions{Removals: []*raftv1.RemovalTransition{{ReplicaId: "nope"}}}, 1)
	n.move(&raftv1.Transitions{Removals: []*raftv1.RemovalTransition{{ReplicaId: "s-r2"}}})
	if got := removalsOf(n.f.View()); len(got) != 0 {
		t.Errorf("when the host has confirmed: %v", got)
	}
}

// TestWhatForceLeavesAlone: data that may be somebody else's, or the newest there are.
func TestWhatForceLeavesAlone(t *testing.T) {
	old := world(t)
	old.replicated("s", "dr")
	old.do(&raftv1.DeleteReplica{Id: "s-r2", Force: true})
	if got := removalsOf(old.f.View()); len(got) != 0 {
		t.Errorf("below its version: %v", got)
	}

	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "dr")
	n.replicated("other", "dr")
	n.do(&raftv1.DeleteReplica{Id: "other-r2", Force: true})
	n.fromBackup()
	if got := removalsOf(n.f.View()); len(got) != 0 {
		t.Errorf("an order outlives a restore: %v", got)
	}
	// Nobody knows yet whose data are the newest.
	n.do(&raftv1.DeleteReplica{Id: "s-r2", Force: true})
	if got := removalsOf(n.f.View()); len(got) != 0 {
		t.Errorf("of a share that is not settled: %v", got)
	}
}

func TestPurgeOfUnknownReplicas(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "dr")
	n.refused(FailedPrecondition, "replica_id", purgeOf("h1", "s-r2"))
	n.refused(NotFound, "host_id", purgeOf("nope", "x"))
	n.refused(InvalidArgument, "replica_id", purgeOf("h1", ""))
	first := n.do(purgeOf("h1", "x"))
	if again := n.do(purgeOf("h1", "x")); again != first {
		t.Errorf("asked twice: %v", again)
	}
	n.refused(FailedPrecondition, "host_id", purgeOf("h2", "x"))
	if o, _ := n.f.View().Removal("x"); o.GetKeepUnsent() || o.GetReason() != "seen" || o.GetRequestedAt() == nil {
		t.Errorf("order %v", o)
	}
	if got := fmt.Sprint(removalsOf(n.f.View())); got != "[h1 x]" {
		t.Errorf("orders %s", got)
	}
}

// TestPurgeWaitsForTheDecision: what a share waits for a decision about is destroyed
// by nobody.
func TestPurgeWaitsForTheDecision(t *testing.T) {
	n := restoredWith(t, strange("x", 2))
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.refused(FailedPrecondition, "replica_id", purgeOf("h1", "x"))
	n.do(&raftv1.DismissUnknownReplica{ShareId: "s", ReplicaId: "x"})
	n.do(purgeOf("h1", "x"))
}

func TestRemovedHostHasNoOrders(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.do(purgeOf("h1", "x"))
	n.do(purgeOf("h2", "y"))
	n.do(&raftv1.RemoveHost{Id: "h1"})
	if got := fmt.Sprint(removalsOf(n.f.View())); got != "[h2 y]" {
		t.Errorf("orders %s", got)
	}
}
