package raftfsm

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func hour(h int) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(2026, 3, 1, h, 0, 0, 0, time.UTC))
}

// withHistory has a share s with two replicas that can be reverted, and no snapshots.
func withHistory(t *testing.T) *node {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version8})
	able := host(1)
	able.Capabilities = map[string]string{extraspec.RevertKey: "true"}
	n.do(&raftv1.RegisterHost{Host: able})
	c := newShare("s", "readable")
	c.Share.RevertToSnapshotSupport = true
	n.do(c)
	n.available("s-r1")
	n.secondary("s", 2)
	return n
}

func (n *node) keeping(id string, guid uint64, at *timestamppb.Timestamp) *raftv1.CreateSnapshot {
	c := n.newSnapshot("s", id)
	c.Snapshot.FromHistory, c.Snapshot.Guid, c.Snapshot.TakenAt, c.Snapshot.ManagedFrom = true, guid, at, "tarn.state"
	return c
}

func cloneOf(id, hostID string) *raftv1.CreateShare {
	c := newShare(id, "readable")
	c.Share.Origin, c.Replica.HostId = &tarnv1.ShareOrigin{ShareId: "s", Guid: 0x10, TakenAt: hour(10)}, hostID
	return c
}

func TestCloneOfAStateLiesBesideAReplica(t *testing.T) {
	n := withHistory(t)
	n.refused(Aborted, "from_share_id", cloneOf("c", "h3"))
	small, foreign := cloneOf("c", "h2"), cloneOf("c", "h2")
	small.Share.SizeGib, foreign.Share.ProjectId = 1, "p2"
	n.refused(InvalidArgument, "size_gib", small)
	n.refused(NotFound, "from_share_id", foreign)
	for range 2 {
		n.do(cloneOf("c", "h2"))
	}
	if r, s := n.getReplica("c-r1"), n.getShare("c"); r.GetStatus() != tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT || s.GetRootRevision() != 0 {
		t.Errorf("it begins as %v of %v", r, s)
	}
	n.refused(AlreadyExists, "id", newShare("c", "readable"))
}

func TestNoRevertPassesAUsersSnapshot(t *testing.T) {
	n := withHistory(t)
	n.do(n.keeping("noon", 0x12, hour(12)))
	n.refused(AlreadyExists, "at", n.keeping("again", 0x12, hour(12)))
	to := func(guid uint64, h int, epoch uint64) *raftv1.RevertShare {
		return &raftv1.RevertShare{Id: "s", Guid: guid, TakenAt: hour(h), ExpectedEpoch: epoch}
	}
	n.refused(FailedPrecondition, "at", to(0x11, 11, 1))
	n.refused(FailedPrecondition, "at", to(0x11, 12, 1)) // of the same second
	n.refused(Aborted, "id", to(0x13, 13, 2))
	n.snapshot("s", "pending")
	n.refused(FailedPrecondition, "at", to(0x13, 13, 1))
	n.do(&raftv1.DeleteSnapshot{Id: "pending", Force: true})
	for range 2 {
		n.do(to(0x13, 13, 1))
	}
	f := n.getShare("s").GetFencing()
	if last := f.GetLineage()[len(f.GetLineage())-1]; f.GetEpoch() != 2 || !last.GetReverted() || last.GetBaseGuid() != 0x13 || last.GetBaseTakenAt() == nil {
		t.Errorf("it is reverted as %v", f)
	}
}

// TestGoldenLog8 has every use of a share's history, and a policy of one replica.
func TestGoldenLog8(t *testing.T) {
	f := goldenLog(t, "version8", Version8, 1, func() []*raft.Log {
		n := withHistory(t)
		n.do(&raftv1.SetReplicaKeep{Id: "s-r2", Keep: "90d:1d"})
		n.do(&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: "s-r3", ShareId: "s", HostId: "h3", Pool: "tank", Keep: "none", NoHistory: true}})
		n.do(cloneOf("c", "h2"))
		n.do(n.keeping("noon", 0x12, hour(12)))
		n.try(&raftv1.RevertShare{Id: "s", Guid: 0x11, TakenAt: hour(11), ExpectedEpoch: 1})
		n.do(&raftv1.RevertShare{Id: "s", Guid: 0x13, TakenAt: hour(13), ExpectedEpoch: 1})
		return n.log
	})
	kept, _ := f.View().Replica("s-r2")
	if s := shareOf(t, f.View(), "s"); !isReverting(s) || kept.GetKeep() != "90d:1d" || !Cloned(shareOf(t, f.View(), "c")) {
		t.Errorf("it ends in %v and %v", s, kept)
	}
}
