package reconcile

import (
	"testing"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

func twoServers(sc *scene) { sc.obs.NoThirdVote = true }
func asBackup(sc *scene)   { sc.s.ExtraSpecs[extraspec.BackupKey] = "true" }
func asWritable(sc *scene) { sc.s.Mirror = &tarnv1.Mirror{} }

func TestTermsOfRenewalsDuringAPromotion(t *testing.T) {
	hasList := func(sc *scene) { sc.said("a").Pledge = &tarnv1.PledgeReport{Versions: []string{"u"}} }
	playVariants(t, with(forcedPromotion, targetIsUnbound, hasList), answerOf((*round).onlyLeaderRenews), []variant{
		{"an owner with a list", nil, "false"},
		{"one without", with(func(sc *scene) { sc.said("a").Pledge = nil }), "true"},
		{"one that does not say", with(unreported("a")), "false"},
		{"a silent one", with(ownerIsLate), "false"},
		{"that is attested to be off", with(ownerIsLate, withAttestation), "true"},
		{"but reports", with(withAttestation), "false"},
		{"or is heard by a copy", with(ownerIsLate, withAttestation, copyHearsOwner, targetIsUnbound), "false"},
		{"no pledges", with(func(sc *scene) { sc.f.Pledging = nil }), "true"},
		{"a planned promotion", with(plannedPromotion, func(sc *scene) { sc.bind("b") }), "true"},
	})
	prepared := func(cancelled bool) change {
		return func(sc *scene) { sc.f.Preparing = &tarnv1.Preparation{TargetReplicaId: "s-c", Cancelled: cancelled} }
	}
	playVariants(t, with(func(sc *scene) { sc.bind("b") }), answerOf((*round).targetBound), []variant{
		{"no promotion", nil, "true"},
		{"a prepared one", with(prepared(false)), "false"},
		{"a cancelled one", with(prepared(true)), "true"},
		{"one that has overtaken it", with(prepared(false), forcedPromotion), "true"},
	})
}

func TestTermsOfAStandingRight(t *testing.T) {
	playVariants(t, nil, proposalsOf((*round).updateIsolation), []variant{
		{"three votes", nil, idle},
		{"two", with(twoServers), "SERVE"},
		{"a silent owner", with(twoServers, ownerIsLate), idle},
		{"during a promotion", with(twoServers, plannedPromotion), idle},
		{"a backup", with(twoServers, asBackup), idle},
		{"a writable share", with(twoServers, asWritable), idle},
	})
}

func TestTermsOfTheEndOfAStandingRight(t *testing.T) {
	ending := func(confirmed uint64) change {
		return func(sc *scene) {
			sc.f.OnIsolation, sc.f.IsolationChanges, sc.said("a").EndedStanding = standingEnds, 2, confirmed
		}
	}
	playVariants(t, nil, proposalsOf((*round).updateIsolation), []variant{
		{"a failover from a lost pool", with(twoServers, ownerMayStand, withFailover, ownerLostPool), "ENDING"},
		{"a third vote comes", with(ownerMayStand), "ENDING"},
		{"the owner has not confirmed", with(ending(1)), idle},
		{"it has", with(ending(2)), "UNSPECIFIED"},
	})
}

func TestTermsOfAForeignEpoch(t *testing.T) {
	playVariants(t, nil, proposalsOf(func(r *round, s *shareFacts) { r.passForeignEpoch(s, 5) }), []variant{
		{"a foreign epoch beside a lease", nil, idle},
		{"beside a standing right", with(ownerMayStand), "pass 5"},
		{"in a restored log", with(logIsRestored, ownerMayStand), idle},
	})
}

func TestTermsOfADiscardedEpoch(t *testing.T) {
	loss := func(discarded bool, from uint64) change {
		return func(sc *scene) {
			sc.s.Losses = []*tarnv1.Loss{{Discarded: discarded, Report: &tarnv1.LossReport{EpochFrom: from}}}
		}
	}
	playVariants(t, nil, proposalsOf((*round).leaveDiscardedEpoch), []variant{
		{"a discarded epoch", with(loss(true, 1)), "pass 2"},
		{"an earlier one", with(loss(true, 0)), idle},
		{"one of this log", with(loss(false, 1)), idle},
		{"during a promotion", with(loss(true, 1), plannedPromotion), idle},
		{"after a restore", with(loss(true, 1), afterARestore), idle},
	})
}

// The host b was the owner in the epochs 3 and 4, and c before it. The failover to a began epoch 5.
func TestTermsOfTheEndOfALoss(t *testing.T) {
	l := func() *tarnv1.Loss {
		return &tarnv1.Loss{ReplicaId: "s-b", Report: &tarnv1.LossReport{EpochFrom: 4, EpochTo: 5}}
	}
	returned := func(sc *scene) {
		sc.f.Lineage = nil
		for epoch, host := range []string{"c", "c", "b", "b", "a"} {
			sc.f.Lineage = append(sc.f.Lineage, &tarnv1.LineageEntry{Epoch: uint64(epoch + 1), OwnerReplicaId: "s-" + host})
		}
		sc.said("b").ObservedEpoch, sc.said("b").Rejoined = 5, true
	}
	says := func(change func(*tarnv1.ReplicaReport)) change { return func(sc *scene) { change(sc.said("b")) } }
	aside := func(epoch uint64, why tarnv1.DivergentReason) change {
		return says(func(r *tarnv1.ReplicaReport) {
			r.DivergentCopies = []*tarnv1.DivergentCopy{{Epoch: epoch, Reason: why}}
		})
	}
	const revert = tarnv1.DivergentReason_DIVERGENT_REASON_REVERT
	anew := says(func(r *tarnv1.ReplicaReport) { r.Rejoined = false })
	notReady := says(func(r *tarnv1.ReplicaReport) { r.Ready = false })
	owner := func(sc *scene) {
		sc.f.Lineage = append(sc.f.Lineage, &tarnv1.LineageEntry{Epoch: 6, OwnerReplicaId: "s-b"})
	}
	serves := says(func(r *tarnv1.ReplicaReport) { r.ObservedEpoch, r.ObservedRole = 6, tarnv1.Role_ROLE_ACTIVE })
	playVariants(t, with(returned, func(sc *scene) { sc.s.Losses = []*tarnv1.Loss{l()} }), proposalsOf((*round).voidLosses), []variant{
		{"it follows", nil, "void"},
		{"it is not ready", with(notReady), idle},
		{"it has not compared", with(says(func(r *tarnv1.ReplicaReport) { r.Lag = nil })), idle},
		{"it fails", with(says(func(r *tarnv1.ReplicaReport) { r.Error = &tarnv1.ReplicaError{} })), idle},
		{"it is no copy yet", with(says(func(r *tarnv1.ReplicaReport) { r.ObservedRole = tarnv1.Role_ROLE_FENCED })), idle},
		{"it is in an earlier epoch", with(says(func(r *tarnv1.ReplicaReport) { r.ObservedEpoch = 4 })), idle},
		{"it was received anew", with(anew), idle},
		{"it has been the owner again", with(owner), idle},
		{"it has put writes aside", with(aside(3, 0)), idle},
		{"those of an earlier ownership", with(aside(2, 0)), "void"},
		{"those of an earlier revert", with(aside(3, revert), func(sc *scene) { sc.f.Lineage[3].Reverted = true }), "void"},
		{"a later revert finds it in the epoch before a cancellation", with(aside(3, revert)), idle},
		{"those of a later revert", with(aside(5, revert)), idle},
		{"a snapshot is lost", with(func(sc *scene) { sc.s.Losses[0].Report.LostSnapshots = []*tarnv1.LostSnapshot{{}} }), idle},
	})
	playVariants(t, with(returned, func(sc *scene) { sc.s.UncheckedLosses = []*tarnv1.Loss{l()} }), proposalsOf((*round).checkLosses), []variant{
		{"it follows", nil, "void"},
		{"it is not ready", with(notReady), idle},
		{"it was received anew", with(anew), "state"},
		{"and has not been surveyed", with(anew, says(func(r *tarnv1.ReplicaReport) { r.Unsurveyed = true })), idle},
		{"it is deleted", with(func(sc *scene) { sc.s.UncheckedLosses[0].ReplicaId = "gone" }), "state"},
		{"it serves again", with(owner, serves), "void"},
		{"the same with writes aside", with(owner, serves, aside(3, 0)), "state"},
		{"it is not ready for that", with(owner, serves, notReady), idle},
		{"it has not heard of that", with(owner, serves, says(func(r *tarnv1.ReplicaReport) { r.ObservedEpoch = 5 })), idle},
		{"it serves an epoch that the log lacks", with(serves), idle},
	})
}
