package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// overtake has replica next take over from silent by force, under epoch and one.
func (n *node) overtake(next, op string, epoch uint64, notice *tarnv1.UserMessage) {
	n.t.Helper()
	n.do(&raftv1.PromoteReplica{Id: next, OpId: op, Mode: forced, ExpectedEpoch: epoch, AllowOutOfSync: true, Consent: &tarnv1.Consent{Reason: "it burned"}})
	n.do(&raftv1.CommitSeal{ShareId: "s", OpId: op, Epoch: epoch, HeadGuid: 0xb0})
	n.do(&raftv1.CommitProof{ShareId: "s", OpId: op, Epoch: epoch, Proof: proofLease,
		Loss: &tarnv1.LossReport{EpochFrom: epoch, EpochTo: epoch + 1, KeptGuid: 0xb0, Bound: "at_least", LastKnownDirtyBytes: 7}})
	n.do(&raftv1.Activate{ShareId: "s", OpId: op, Epoch: epoch, HeadGuid: 0xb0, Notice: notice})
	n.available(next)
}

// TestLossesStayUntilSomebodyHasSeenThem, with the copy that holds what was lost.
func TestLossesStayUntilSomebodyHasSeenThem(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "readable")
	n.overtake("s-r2", "op1", 1, &tarnv1.UserMessage{Id: "told", ProjectId: "p1", ResourceId: "s"})
	n.overtake("s-r1", "op2", 2, nil)
	if _, ok := n.f.View().Message("told"); !ok {
		t.Error("nobody is told")
	}
	n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
		Id: "s-r1", SetDivergentCopies: true, DivergentCopies: []*tarnv1.DivergentCopy{{Guid: 9, Epoch: 1, Dataset: "tank/aside"}},
	}}})
	losses := n.f.View().ExpandShare(n.getShare("s")).GetLosses()
	if len(losses) != 2 || losses[0].GetReplicaId() != "s-r1" || losses[0].GetReason() != "it burned" ||
		losses[0].GetDivergentCopy().GetGuid() != 9 || losses[1].GetDivergentCopy() != nil {
		t.Fatalf("losses: %v", losses)
	}
	if stored, _ := n.f.View().Share("s"); stored.GetLosses()[0].GetDivergentCopy() != nil {
		t.Errorf("what is output only is stored: %v", stored.GetLosses())
	}
	n.refused(InvalidArgument, "epoch", &raftv1.AcknowledgeLoss{ShareId: "s"})
	for range 2 {
		n.do(&raftv1.AcknowledgeLoss{ShareId: "s", Epoch: 2}) // the later one was not seen
	}
	if left := n.getShare("s").GetLosses(); len(left) != 1 || left[0].GetReport().GetEpochTo() != 3 {
		t.Errorf("left: %v", left)
	}
	n.do(&raftv1.AcknowledgeLoss{ShareId: "s", Epoch: 3})
	if left := n.getShare("s").GetLosses(); left != nil {
		t.Errorf("left: %v", left)
	}
	checkInvariants(t, n.f.View())
}

// TestPurgedCopyTakesItsLossAlong: who lets the last copy go knows of the loss.
func TestPurgedCopyTakesItsLossAlong(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "readable")
	n.overtake("s-r2", "op", 1, nil)
	host := n.getReplica("s-r1").GetHostId()
	n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
		Id: "s-r1", SetDivergentCopies: true, DivergentCopies: []*tarnv1.DivergentCopy{{Guid: 9, Epoch: 1, Dataset: "tank/aside"}},
	}}})
	n.do(&raftv1.PurgeDivergentCopy{Order: &tarnv1.PurgeOrder{HostId: host, Guid: 9, Dataset: "tank/aside", ShareId: "s", ReplicaId: "s-r1", Epoch: 1}})
	n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: "s-r1", SetDivergentCopies: true}}}) // heard first
	if len(n.getShare("s").GetLosses()) != 1 {
		t.Error("forgotten before the copy is gone")
	}
	n.move(&raftv1.Transitions{Purges: []*raftv1.PurgeTransition{{HostId: host, Guid: 9}}})
	if left := n.getShare("s").GetLosses(); left != nil {
		t.Errorf("left: %v", left)
	}
}

// TestLossesAreBounded, and older versions keep none.
func TestLossesAreBounded(t *testing.T) {
	for version, want := range map[uint32]int{Version6: 0, Version7: maxLosses} {
		n := world(t)
		n.do(&raftv1.SetCommandVersion{Version: version})
		n.replicated("s", "readable")
		for i := range uint64(maxLosses + 3) {
			n.overtake([]string{"s-r2", "s-r1"}[i%2], string(rune('a'+i)), i+1, nil)
		}
		losses := n.getShare("s").GetLosses()
		if len(losses) != want || want > 0 && losses[want-1].GetReport().GetEpochTo() != maxLosses+4 {
			t.Errorf("version %d: %d losses", version, len(losses))
		}
	}
}
