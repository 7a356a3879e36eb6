package raftfsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// forceOf is a forced promotion as the API proposes it.
func forceOf(replica, op string, limit time.Duration) *raftv1.PromoteReplica {
	return &raftv1.PromoteReplica{
		Id: replica, OpId: op, Mode: forced, ExpectedEpoch: 1, CatchUp: true, Consent: &tarnv1.Consent{Reason: "why", MaxLoss: durationpb.New(limit)},
	}
}

func lastResort(op string) *raftv1.PromoteReplica {
	return &raftv1.PromoteReplica{Id: "s-r2", OpId: op, Mode: forced, ExpectedEpoch: 1, LastResort: true}
}

// TestForceBeginsAsPlanned: the target goes on receiving, and the owner is asked to stop.
// What was agreed to counts when the leader sees that this cannot end.
func TestForceBeginsAsPlanned(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "readable")
	n.do(forceOf("s-r2", "op", time.Minute))
	n.do(forceOf("s-r2", "op", time.Hour)) // repeated with another consent
	if f := n.getShare("s").GetFencing(); isFencing(n.getShare("s")) || f.GetPreparing().GetConsent().GetMaxLoss().AsDuration() != time.Hour {
		t.Fatalf("prepared: %v", f)
	}
	n.refused(FailedPrecondition, "op_id", lastResort("op")) // nothing has begun
	n.do(began(prepareOf("s-r2", "op")))
	if f := n.getShare("s").GetFencing(); f.GetMode() != planned || f.GetConsent().GetMaxLoss().AsDuration() != time.Hour || f.GetPreparing() != nil {
		t.Fatalf("begun: %v", f)
	}
	n.refused(FailedPrecondition, "op_id", &raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	n.refused(FailedPrecondition, "unless_forced", &raftv1.CancelPromotion{ShareId: "s", OpId: "op", UnlessForced: true})
	for range 2 {
		n.do(lastResort("op"))
	}
	n.do(&raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	n.do(&raftv1.CommitProof{ShareId: "s", OpId: "op", Epoch: 1, Proof: proofLease, Loss: &tarnv1.LossReport{KeptGuid: 0xb0, Bound: "at_least"}})
	n.do(&raftv1.Activate{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	if s := n.getShare("s"); s.GetFencing().GetOwnerReplicaId() != "s-r2" || len(s.GetLosses()) != 1 || s.GetLosses()[0].GetReason() != "why" {
		t.Errorf("ended: %v", s)
	}
	checkInvariants(t, n.f.View())
}

// TestConsentToWhatIsPlanned: somebody agrees to a loss while a planned promotion waits, even
// when its owner has stopped and is gone with the rest.
func TestConsentToWhatIsPlanned(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "readable")
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: planned, ExpectedEpoch: 1})
	n.refused(FailedPrecondition, "last_resort", lastResort("op"))
	n.do(&raftv1.CommitDemotion{ShareId: "s", OpId: "op", Epoch: 1, FinalGuid: 0xf1})
	n.do(forceOf("s-r2", "op", time.Hour))
	if f := n.getShare("s").GetFencing(); f.GetMode() != planned || f.GetConsent() == nil {
		t.Fatalf("it is not planned any more: %v", f)
	}
	n.do(lastResort("op"))
	n.do(&raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	n.do(&raftv1.CommitProof{ShareId: "s", OpId: "op", Epoch: 1, Proof: tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK,
		Loss: &tarnv1.LossReport{KeptGuid: 0xb0, Bound: "exact", LastKnownDirtyBytes: -1}})
	n.do(&raftv1.Activate{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	checkInvariants(t, n.f.View())
}

// TestNothingBeginsBeforeTheSecondConsent: until somebody else has asked for the same, with
// his own reason, the owner goes on.
func TestNothingBeginsBeforeTheSecondConsent(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version7})
	n.replicated("s", "readable")
	ask := func(actor string, limit time.Duration) *tarnv1.Preparation {
		t.Helper()
		c := forceOf("s-r2", "op", limit)
		c.SecondRequired, c.Consent.Reason, c.Attestation = true, actor+"'s reason", actor+": looked"
		if res := n.by(actor, c); res.Err != nil {
			t.Fatal(res.Err)
		}
		return preparedPromotion(n.getShare("s"))
	}
	p := ask("alice", time.Minute)
	if got := p.GetUntil().AsTime().Sub(p.GetSince().AsTime()); got != longestWait {
		t.Errorf("it waits for %s", got)
	}
	ask("alice", time.Minute)
	n.refused(FailedPrecondition, "op_id", began(prepareOf("s-r2", "op")))
	if p = ask("bob", time.Hour); p.GetSecond().GetAskedBy() != "bob" { // which alice has not seen
		t.Errorf("after another consent: %v", p)
	}
	n.refused(FailedPrecondition, "op_id", began(prepareOf("s-r2", "op")))
	if p = ask("alice", time.Hour); p.GetSecond().GetGivenBy() != "alice" || p.GetConsent().GetReason() != "bob's reason" || p.GetUntil() != nil {
		t.Errorf("both agree: %v", p)
	}
	n.do(began(prepareOf("s-r2", "op")))
	if f := n.getShare("s").GetFencing(); !isFencing(n.getShare("s")) || f.GetSecond().GetGivenBy() != "alice" || f.GetAttestation() != "bob: looked" {
		t.Errorf("begun: %v", f)
	}
	n.do(lastResort("op"))
	checkInvariants(t, n.f.View())
}

// TestForceWaitsForItsVersion: in the company of older nodes it begins as they have it.
func TestForceWaitsForItsVersion(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version6})
	n.replicated("s", "readable")
	n.refused(InvalidArgument, "catch_up", forceOf("s-r2", "op", time.Hour))
}
