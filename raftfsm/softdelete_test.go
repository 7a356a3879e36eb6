package raftfsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestSoftDeletionKeepsEverything: the share can be restored as it was, and is not used meanwhile.
func TestSoftDeletionKeepsEverything(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	n.do(&raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: "rule", ShareId: "s", AccessType: "ip", AccessTo: "192.0.2.1", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}})
	week := durationpb.New(7 * 24 * time.Hour)
	n.refused(NotFound, "id", &raftv1.SoftDeleteShare{Id: "nope", Keep: week})
	n.refused(InvalidArgument, "keep", &raftv1.SoftDeleteShare{Id: "s"})
	before := n.getShare("s")
	n.refused(Aborted, "expected_revision", &raftv1.SoftDeleteShare{Id: "s", Keep: week, ExpectedRevision: before.GetRevision() + 1})
	for range 2 { // the second one does not put the end off
		n.do(&raftv1.SoftDeleteShare{Id: "s", Keep: week})
	}
	s := n.getShare("s")
	if end := n.at.Add(-time.Second).Add(week.AsDuration()); !s.GetIsSoftDeleted() || !s.GetScheduledToBeDeletedAt().AsTime().Equal(end) || s.GetAccessRevision() <= before.GetAccessRevision() {
		t.Fatalf("deleted softly, to end at %v: %v", end, s)
	}
	ids := map[string]string{"s-r1": "i1", "s-r2": "i2"}
	n.refused(FailedPrecondition, "share_id", &raftv1.CreateSnapshot{Snapshot: &tarnv1.Snapshot{Id: "x", ShareId: "s"}, InstanceIds: ids})
	n.refused(FailedPrecondition, "share_id", &raftv1.AllowAccess{AccessRule: &tarnv1.AccessRule{Id: "r2", ShareId: "s", AccessType: "ip", AccessTo: "192.0.2.2", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}})
	n.refused(FailedPrecondition, "id", &raftv1.ResizeShare{Id: "s", NewSizeGib: 9})
	n.f = restored(t, dump(t, n.f.View()))
	for range 2 {
		n.do(&raftv1.RestoreShare{Id: "s"})
	}
	s = n.getShare("s")
	if _, kept := n.f.View().AccessRule("rule"); s.GetIsSoftDeleted() || s.GetScheduledToBeDeletedAt() != nil || !kept || len(n.f.View().ReplicasOfShare("s")) != 2 {
		t.Errorf("restored: %v", s)
	}
	checkInvariants(t, n.f.View())
}

// TestDeletionForGoodIsNotTakenBack: a host may have destroyed the data already.
func TestDeletionForGoodIsNotTakenBack(t *testing.T) {
	n := world(t)
	n.share("s", "")
	n.do(&raftv1.SoftDeleteShare{Id: "s", Keep: durationpb.New(time.Hour)})
	n.do(&raftv1.DeleteShare{Id: "s"})
	n.refused(FailedPrecondition, "status", &raftv1.RestoreShare{Id: "s"})
	n.share("t", "")
	n.do(&raftv1.DeleteShare{Id: "t"})
	n.refused(FailedPrecondition, "status", &raftv1.SoftDeleteShare{Id: "t", Keep: durationpb.New(time.Hour)})
}

func TestShareIsRestoredAfterAWrongClock(t *testing.T) {
	n := world(t)
	n.share("s", "")
	n.do(&raftv1.SoftDeleteShare{Id: "s", Keep: durationpb.New(time.Hour)})
	n.at = n.at.AddDate(1, 0, 0)
	n.share("t", "")
	n.refused(FailedPrecondition, "status", &raftv1.RestoreShare{Id: "s"})
	n.at = n.at.AddDate(-1, 0, 0)
	n.do(&raftv1.RestoreShare{Id: "s"})
}
