package raftfsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestOrderOfAComparisonLastsUntilItIsAnswered(t *testing.T) {
	n := world(t)
	n.do(&raftv1.SetCommandVersion{Version: Version15})
	n.replicated("s", "dr")
	n.refused(FailedPrecondition, "id", &raftv1.VerifyReplica{Id: "s-r1"})
	n.do(&raftv1.VerifyReplica{Id: "s-r2"})
	order := n.getReplica("s-r2").GetVerifyOrderedAt()
	n.do(&raftv1.VerifyReplica{Id: "s-r2"})
	report := func(c *tarnv1.Comparison) *tarnv1.Replica {
		n.move(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{Id: "s-r2", Comparison: c}}})
		return n.getReplica("s-r2")
	}
	const equal = tarnv1.ComparisonResult_COMPARISON_RESULT_EQUAL
	if r := report(&tarnv1.Comparison{Result: equal}); order == nil || !proto.Equal(r.GetVerifyOrderedAt(), order) {
		t.Errorf("after a second order and an older result: %v, want the order %v", r, order)
	}
	if r := report(&tarnv1.Comparison{Result: equal, Order: order}); r.GetVerifyOrderedAt() != nil || r.GetComparison().GetResult() != equal {
		t.Errorf("after the answer: %v", r)
	}
	if r := report(&tarnv1.Comparison{}); r.GetComparison() != nil {
		t.Errorf("a new dataset has %v", r.GetComparison())
	}
}

func TestPeriodOfComparisonsNeedsVersion15(t *testing.T) {
	specs := map[string]string{"tarn:verify": "off"}
	for _, verb := range []any{
		&raftv1.PutShareType{ShareType: &tarnv1.ShareType{ExtraSpecs: specs}},
		&raftv1.CreateShare{Share: &tarnv1.Share{ExtraSpecs: specs}},
		&raftv1.SetShareSpecs{Promise: &tarnv1.Share{ExtraSpecs: specs}},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version15 {
			t.Errorf("%T needs version %d", verb, got)
		}
	}
}
