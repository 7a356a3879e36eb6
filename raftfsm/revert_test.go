package raftfsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// revertible makes a share with two replicas that can be reverted, and its snapshots one and two.
func revertible(t *testing.T) *node {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	able := proto.CloneOf(host(1))
	able.Capabilities = map[string]string{extraspec.RevertKey: "true"}
	c := newShare("s", "readable")
	c.Share.RevertToSnapshotSupport = true
	n.do(c)
	n.available("s-r1")
	n.do(&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "s-r2", ShareId: "s", HostId: "h2", Pool: "tank"}})
	n.available("s-r2")
	n.holdsBoth("one", 0x11)
	n.refused(FailedPrecondition, "id", &raftv1.RevertShare{Id: "s", SnapshotId: "one"}) // the agent is too old
	n.do(&raftv1.RegisterHost{Host: able})
	n.holdsBoth("two", 0x12)
	return n
}

// holdsBoth takes a snapshot of share s, which both replicas hold then.
func (n *node) holdsBoth(id string, guid uint64) {
	n.t.Helper()
	n.do(&raftv1.CreateSnapshot{Snapshot: &tarnv1.Snapshot{Id: id, ShareId: "s"}, InstanceIds: map[string]string{"s-r1": id + "1", "s-r2": id + "2"}})
	for _, r := range []string{"s-r1", "s-r2"} {
		n.move(&raftv1.Transitions{Snapshots: []*raftv1.SnapshotTransition{{SnapshotId: id, ReplicaId: r, Status: tarnv1.Status_STATUS_AVAILABLE, Guid: guid}}})
	}
}

// TestRevertBeginsAnEpochAtTheSnapshot of the same owner, and ends with its word.
func TestRevertBeginsAnEpochAtTheSnapshot(t *testing.T) {
	n := revertible(t)
	n.refused(FailedPrecondition, "snapshot_id", &raftv1.RevertShare{Id: "s", SnapshotId: "one"}) // two is later
	n.refused(NotFound, "snapshot_id", &raftv1.RevertShare{Id: "s", SnapshotId: "of another share"})
	before := n.getShare("s").GetFencing()
	for range 2 {
		n.do(&raftv1.RevertShare{Id: "s", SnapshotId: "two"})
	}
	s := n.getShare("s")
	f := s.GetFencing()
	last := f.GetLineage()[len(f.GetLineage())-1]
	if f.GetEpoch() != before.GetEpoch()+1 || f.GetOwnerReplicaId() != "s-r1" || !last.GetReverted() || last.GetBaseGuid() != 0x12 || f.GetFsidEpoch() != f.GetEpoch() {
		t.Fatalf("after the revert: %v", f)
	}
	if st := n.f.View().ShareStatus(s); st != tarnv1.Status_STATUS_REVERTING {
		t.Errorf("status %v", st)
	}
	n.refused(FailedPrecondition, "id", &raftv1.DeleteSnapshot{Id: "two"})
	n.refused(FailedPrecondition, "id", &raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: planned, ExpectedEpoch: f.GetEpoch(), AllowOutOfSync: true})
	clone := newShare("clone", "readable")
	clone.Share.SnapshotId = "two"
	n.refused(FailedPrecondition, "snapshot_id", clone)
	ended := func(epoch uint64) *raftv1.Transitions {
		return &raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "s", RevertedEpoch: epoch}}}
	}
	n.drops(ended(before.GetEpoch()), 1)
	n.move(ended(f.GetEpoch()))
	n.drops(ended(f.GetEpoch()), 1)
	if st := n.f.View().ShareStatus(n.getShare("s")); st != tarnv1.Status_STATUS_AVAILABLE {
		t.Errorf("status %v in the end", st)
	}
	n.do(&raftv1.DeleteSnapshot{Id: "two"})
	checkInvariants(t, n.f.View())
}

func TestRevertRefusals(t *testing.T) {
	n := revertible(t)
	two := &raftv1.RevertShare{Id: "s", SnapshotId: "two"}
	n.refused(NotFound, "id", &raftv1.RevertShare{Id: "nope", SnapshotId: "two"})
	n.do(&raftv1.SoftDeleteShare{Id: "s", Keep: durationpb.New(time.Hour)})
	n.refused(FailedPrecondition, "id", two)
	n.do(&raftv1.RestoreShare{Id: "s"})
	clone := newShare("clone", "readable")
	clone.Share.SnapshotId = "one"
	n.do(clone)
	n.refused(FailedPrecondition, "snapshot_id", two)
	n.available("clone-r1")
	n.do(&raftv1.ResizeShare{Id: "s", NewSizeGib: 1, Shrink: true})
	n.refused(FailedPrecondition, "status", two)
	n.move(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "s", ExpectedPendingSizeGib: 1, CommitSize: true}}})
	n.refused(FailedPrecondition, "snapshot_id", two) // the snapshot is larger
	n.do(&raftv1.DeleteSnapshot{Id: "two"})
	n.refused(FailedPrecondition, "snapshot_id", two)
	n.fromBackup()
	n.refused(FailedPrecondition, "id", &raftv1.RevertShare{Id: "s", SnapshotId: "one"})
}

// TestFailoverEndsARevert: whoever takes over has the old content or the snapshot's, and the
// share is not reverting for ever.
func TestFailoverEndsARevert(t *testing.T) {
	n := revertible(t)
	n.do(&raftv1.RevertShare{Id: "s", SnapshotId: "two"})
	epoch := n.getShare("s").GetFencing().GetEpoch()
	// By force, but with what can still be had of the active replica.
	consent := &tarnv1.Consent{Reason: "it burns"}
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: forced, CatchUp: true, ExpectedEpoch: epoch, AllowOutOfSync: true, Consent: consent})
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: planned, ExpectedEpoch: epoch, AllowOutOfSync: true})
	n.overtake("s-r2", "op", epoch, nil)
	n.move(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: "s", RevertedEpoch: epoch + 1}}})
	if st := n.f.View().ShareStatus(n.getShare("s")); st != tarnv1.Status_STATUS_AVAILABLE {
		t.Errorf("status %v", st)
	}
	checkInvariants(t, n.f.View())
}

// TestInterruptedRevert: the next epoch asks for no snapshot that the owner may lack.
func TestInterruptedRevert(t *testing.T) {
	n := revertible(t)
	last := func() *tarnv1.LineageEntry {
		l := n.getShare("s").GetFencing().GetLineage()
		return l[len(l)-1]
	}
	reset := &raftv1.ResetShareStatus{Id: "s", Status: tarnv1.Status_STATUS_AVAILABLE}
	n.do(&raftv1.RevertShare{Id: "s", SnapshotId: "two"})
	n.do(reset)
	if e := last(); e.GetReverted() || e.GetBaseGuid() != 0 {
		t.Errorf("given up: %v", e)
	}
	n.do(&raftv1.RevertShare{Id: "s", SnapshotId: "two"})
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: forced, ExpectedEpoch: last().GetEpoch(), AllowOutOfSync: true})
	n.do(&raftv1.CancelPromotion{ShareId: "s", OpId: "op"})
	if e := last(); e.GetReverted() || e.GetBaseGuid() != 0x12 {
		t.Errorf("after a cancelled promotion: %v", e)
	}
	n.refused(FailedPrecondition, "id", &raftv1.DeleteSnapshot{Id: "two"})
	checkInvariants(t, n.f.View())
}
