package reconcile

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestPromotionWithoutALossHasNoNotice(t *testing.T) {
	playVariants(t, with(plannedPromotion), answerOf(func(r *round, s *shareFacts) bool { return r.lossNotice(s) != nil }), []variant{
		{"no loss", nil, "false"},
		{"a loss", with(func(sc *scene) { sc.f.Loss = &tarnv1.LossReport{} }), "true"},
	})
}

func TestAgeOfATargetThatHasMeasuredNoLag(t *testing.T) {
	sc := newScene(t)
	forcedPromotion(sc)
	neverReported("b")(sc)
	sc.s.CreatedAt = sc.ago(time.Hour)
	if age := sc.keptAge(sc.s, sc.ago(time.Minute)); age != time.Minute {
		t.Errorf("with a snapshot it is %s, want the age of that", age)
	}
	if age := sc.keptAge(sc.s, nil); age != time.Hour {
		t.Errorf("without one it is %s, want the age of the share", age)
	}
}

func TestWritesAreKeptUntilTheLaterOfSnapshotAndLag(t *testing.T) {
	sc := newScene(t)
	forcedPromotion(sc)
	lag, _ := sc.behindOwner(sc.s, "s-b")
	for age, want := range map[time.Duration]time.Duration{lag / 2: lag / 2, time.Hour: lag} {
		if got := sc.now.Sub(sc.keptUntil(sc.s, sc.ago(age)).AsTime()); got != want {
			t.Errorf("a snapshot of %s ago has the writes until %s ago, want %s", age, got, want)
		}
	}
}

// The snapshot is an hour old. The share has had its second epoch for two hours.
func TestSnapshotCountsOnlyUntilAnEpochThatTheTargetMissed(t *testing.T) {
	moved := func(sc *scene) {
		sc.f.Lineage = []*tarnv1.LineageEntry{
			{Epoch: 1, OwnerReplicaId: "s-c", At: sc.ago(3 * time.Hour)},
			{Epoch: 2, OwnerReplicaId: "s-a", At: sc.ago(2 * time.Hour)},
		}
	}
	playVariants(t, with(forcedPromotion, moved), func(sc *scene) string {
		return fmt.Sprintf("<%s>", sc.now.Sub(sc.s.beforeOwnership(sc.ago(time.Hour)).AsTime()))
	}, []variant{
		{"it has missed the epoch", nil, "<2h0m0s>"},
		{"it has heard of it", with(func(sc *scene) { sc.said("b").ObservedEpoch = 2 }), "<1h0m0s>"},
		{"it was its own", with(func(sc *scene) { sc.f.Lineage[1].OwnerReplicaId = "s-b" }), "<1h0m0s>"},
		{"the epoch has no time", with(func(sc *scene) { sc.f.Lineage[1].At = nil }), "<1h0m0s>"},
		{"it began after the snapshot", with(func(sc *scene) { sc.f.Lineage[1].At = sc.ago(time.Minute) }), "<1h0m0s>"},
	})
}

func TestCertainLossIsStatedBeforeItsOwnerIsBack(t *testing.T) {
	unchecked := func(lost ...*tarnv1.LostSnapshot) change {
		return func(sc *scene) {
			sc.s.UncheckedLosses = []*tarnv1.Loss{{ReplicaId: "s-b", Report: &tarnv1.LossReport{EpochFrom: 1, EpochTo: 2, LostSnapshots: lost}}}
		}
	}
	playVariants(t, with(unreported("b")), proposalsOf((*round).checkLosses), []variant{
		{"writes may be lost", with(unchecked()), idle},
		{"a snapshot is lost", with(unchecked(&tarnv1.LostSnapshot{})), "state"},
	})
}

func TestTimeTellsWhichCopyHoldsTheWritesOfADiscardedLog(t *testing.T) {
	l := &tarnv1.Loss{Discarded: true, Report: &tarnv1.LossReport{EpochFrom: 4, KeptCreatedAt: &timestamppb.Timestamp{Seconds: 100}}}
	for seconds, want := range map[int64]bool{99: false, 101: true} {
		d := &tarnv1.DivergentCopy{Epoch: 1, CreatedAt: &timestamppb.Timestamp{Seconds: seconds}}
		if mayHold(d, l, lossBounds{otherOwner: 2}) != want {
			t.Errorf("a copy of second %d may hold them: %t", seconds, !want)
		}
	}
}

func TestCopyThatWasMadeAfterALossIsOfNoEarlierRevert(t *testing.T) {
	l := &tarnv1.Loss{At: &timestamppb.Timestamp{Seconds: 100}, Report: &tarnv1.LossReport{EpochFrom: 2, EpochTo: 3}}
	for seconds, want := range map[int64]bool{99: false, 101: true} {
		d := &tarnv1.DivergentCopy{Epoch: 1, Reason: tarnv1.DivergentReason_DIVERGENT_REASON_REVERT, CreatedAt: &timestamppb.Timestamp{Seconds: seconds}}
		if mayHold(d, l, lossBounds{revert: 2}) != want {
			t.Errorf("a copy of second %d may hold its writes: %t", seconds, !want)
		}
	}
}
