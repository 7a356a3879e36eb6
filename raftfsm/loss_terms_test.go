package raftfsm

import (
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestTermsOfAcknowledgingALoss(t *testing.T) {
	type cmd = *raftv1.AcknowledgeLoss
	p := play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.acknowledgeLoss(c)) },
		usual: func(sc *scene) cmd {
			sc.withLoss()
			sc.fencing.Loss = someLoss()
			sc.target.DivergentCopies = []*tarnv1.DivergentCopy{{Guid: 7, Epoch: 1}}
			return &raftv1.AcknowledgeLoss{ShareId: "s", Epoch: 2}
		},
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.ShareId = "x" }, "share_id: "},
		{"no epoch", func(_ *scene, c cmd) { c.Epoch = 0 }, "epoch: "},
		{"an earlier epoch", func(_ *scene, c cmd) { c.Epoch = 1 }, leavesShare},
	})
	verdictIs := func(want tarnv1.LossVerdict) func(*scene) bool {
		return func(sc *scene) bool { return sc.after().GetFencing().GetLoss().GetVerdict() == want }
	}
	p.effects(t, []effect[cmd]{
		{"a loss with a divergent copy stays certain", nil, verdictIs(tarnv1.LossVerdict_LOSS_VERDICT_CERTAIN)},
		{"one without gets no verdict", func(sc *scene, _ cmd) { sc.target.DivergentCopies = nil }, verdictIs(0)},
		{"nor does one that was not seen", func(sc *scene, c cmd) {
			sc.share.Losses = append([]*tarnv1.Loss{{Report: &tarnv1.LossReport{EpochTo: 1}}}, sc.share.GetLosses()...)
			c.Epoch = 1
		}, verdictIs(0)},
	})
}

func TestOnlyARecordedLossIsVoided(t *testing.T) {
	type cmd = *raftv1.ShareTransition
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return dropped(tx.voidLoss(c)) },
		usual: func(sc *scene) cmd {
			sc.withLoss()
			return &raftv1.ShareTransition{Id: "s", VoidLossEpoch: 2}
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"one that has been acknowledged meanwhile", func(sc *scene, _ cmd) { sc.share.Losses = nil }, "is dropped"},
		{"one of another epoch", func(_ *scene, c cmd) { c.VoidLossEpoch = 3 }, "is dropped"},
	})
}

func TestOnlyTheFormerOwnerHoldsALoss(t *testing.T) {
	l := &tarnv1.Loss{ReplicaId: "former", Report: someLoss()}
	for id, want := range map[string]bool{"former": true, "other": false} {
		r := &tarnv1.Replica{Id: id, DivergentCopies: []*tarnv1.DivergentCopy{{Epoch: 1}}}
		if got := copyHolding(r, l); (got != nil) != want {
			t.Errorf("%s holds it in %v", id, got)
		}
	}
}
