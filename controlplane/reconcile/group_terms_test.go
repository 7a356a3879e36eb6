package reconcile

import (
	"fmt"
	"testing"
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// newGroupScene has the group s with one member, active on a and in sync on b. It fails over to no common instant.
func newGroupScene(t *testing.T) *scene {
	sc := groupWorldWith(t, map[string]string{extraspec.OneInstantKey: "false"}, "m").scene()
	sc.spoken = map[string]bool{}
	return sc
}

func (sc *scene) member() *shareFacts { return sc.facts(sc.view.MembersOf(sc.s.Share)[0]) }

func (sc *scene) memberOn(host string) *tarnv1.Replica {
	return sc.view.Beside(sc.member().Share, sc.on(host))
}

func (sc *scene) memberSaid(host string) *tarnv1.ReplicaReport {
	return sc.member().report(sc.memberOn(host).GetId())
}

func atOneInstant(sc *scene) {
	sc.s.ExtraSpecs[extraspec.OneInstantKey] = "true"
	sc.member().ExtraSpecs[extraspec.OneInstantKey] = "true"
}

func memberIsEmptyOn(host string) change {
	return func(sc *scene) { sc.memberOn(host).LaunchedAt = nil }
}

func memberIsForced(sc *scene) {
	f := sc.member().fencing
	f.Phase, f.Mode, f.OpId = tarnv1.FencingPhase_FENCING_PHASE_FENCING, tarnv1.PromotionMode_PROMOTION_MODE_FORCED, "op"
}

func finalHasArrived(sc *scene) { sc.said("b").HeadGuid, sc.said("b").CheckedOpId = finalHead, "op" }

func TestOnlyACopyLacksAMember(t *testing.T) {
	sc := newGroupScene(t)
	memberIsEmptyOn("a")(sc)
	memberIsEmptyOn("b")(sc)
	for host, want := range map[string]string{"a": "false", "b": "true"} {
		if got := flawOn(host, flawLacksMember)(sc); got != want {
			t.Errorf("the replica on %s lacks one: %s", host, got)
		}
	}
}

func TestOffsiteCopyNeedsNoInstant(t *testing.T) {
	playScenes(t, newGroupScene, with(atOneInstant), func(sc *scene) string {
		return fmt.Sprint(sc.copyFlaws(sc.s, sc.on("b"))&flawNoInstant != 0)
	}, []variant{
		{"a copy at home", nil, "true"},
		{"an off-site one", with(isAway("b", false)), "false"},
	})
}

func TestGroupGetsOneMessageInARound(t *testing.T) {
	sc := newGroupScene(t)
	sc.say(sc.s, shareResource(sc.s), "first", "news")
	sc.say(sc.member(), shareResource(sc.member()), "second", "more news")
	sc.cancel(sc.member(), "op", sc.memberOn("b").GetId(), "it failed", "")
	if messages := sc.batch.GetMessages(); len(messages) != 1 || len(sc.rest) != 1 {
		t.Errorf("the messages are %v and the commands %v, want one of each", messages, sc.rest)
	}
}

func TestTermsOfAPreparationBesideADestroyedMember(t *testing.T) {
	destroyed := func(sc *scene) {
		sc.memberSaid("a").Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING}
		sc.member().fencing.Preparing = &tarnv1.Preparation{
			OpId: "op", TargetReplicaId: sc.memberOn("b").GetId(), Since: sc.ago(time.Second), Consent: &tarnv1.Consent{},
		}
	}
	playScenes(t, newGroupScene, with(destroyed), func(sc *scene) string {
		sc.prepareForced(sc.member(), sc.memberOn("b"))
		return sc.outcome()
	}, []variant{
		{"it goes on with what its copy has", nil, begins},
		{"it would take the others back", with(atOneInstant), "has yet to leave the group"},
	})
}

func TestForcedMemberForcesAGroupWithOneInstant(t *testing.T) {
	playScenes(t, newGroupScene, with(plannedPromotion, withConsent, memberIsForced), verbsOf((*round).stepPromotion), []variant{
		{"without an instant", nil, "[]"},
		{"with one", with(atOneInstant), "[promote_replica]"},
	})
}

func TestGroupIsSealedForAForcedMemberAfterItsArrival(t *testing.T) {
	bound := func(sc *scene) { sc.bind("a", "b") }
	usual := with(plannedPromotion, withConsent, ownerHasStopped, bound, memberIsForced)
	playScenes(t, newGroupScene, usual, verbsOf((*round).stepPromotion), []variant{
		{"before it", nil, "[]"},
		{"after it", with(finalHasArrived), "[promote_replica]"},
	})
}

func TestGroupAwaitsASurveyAfterItsArrival(t *testing.T) {
	surveyed := func(obstacles ...string) change {
		return func(sc *scene) { sc.said("a").Tree = &tarnv1.TreeSurvey{OpId: "op", Obstacles: obstacles} }
	}
	playScenes(t, newGroupScene, with(plannedPromotion, ownerHasStopped), verbsOf((*round).stepPromotion), []variant{
		{"there is none yet", with(finalHasArrived), "[]"},
		{"it has found nothing", with(finalHasArrived, surveyed()), "[activate]"},
		{"an obstacle before the arrival", with(surveyed("a volume")), "[]"},
	})
}

func TestCleanStopOfAGroupNeedsAllItsMembers(t *testing.T) {
	stopped := func(sc *scene) {
		sc.said("b").SourceStop = &tarnv1.CleanStop{Epoch: 1, HeadGuid: sc.f.GetSealedGuid(), SessionId: sc.host("a").GetSessionId()}
	}
	playScenes(t, newGroupScene, with(forcedPromotion, targetIsSealed, stopped), func(sc *scene) string {
		return fmt.Sprint(sc.loss(sc.s, tarnv1.FencingProof_FENCING_PROOF_LEASE_EXPIRED).GetAfterCleanStop())
	}, []variant{
		{"all are there", nil, "true"},
		{"one has no copy", with(memberIsEmptyOn("b")), "false"},
		{"one is off the instant", with(atOneInstant, func(sc *scene) { sc.said("b").AtInstant = true }), "false"},
	})
}

func TestLossOfAGroupDependsOnItsMembers(t *testing.T) {
	rejoined := func(sc *scene) {
		sc.s.UncheckedLosses = []*tarnv1.Loss{{ReplicaId: "s-b", At: sc.ago(0), Report: &tarnv1.LossReport{EpochFrom: 1, EpochTo: 2}}}
		sc.said("b").ObservedEpoch, sc.said("b").Rejoined = 2, true
	}
	part := func(sc *scene) []*tarnv1.Loss { return []*tarnv1.Loss{{At: sc.ago(0)}} }
	playScenes(t, newGroupScene, with(rejoined), proposalsOf((*round).checkLosses), []variant{
		{"none has lost writes", nil, "void"},
		{"one may have", with(func(sc *scene) { sc.member().Losses = part(sc) }), "state"},
		{"one is unchecked", with(func(sc *scene) { sc.member().UncheckedLosses = part(sc) }), idle},
	})
}

func TestRemovalLooksAtTheMembersThatGoWithIt(t *testing.T) {
	held := &tarnv1.SnapshotList{HeldSnapshot: "x"}
	onMember := func(sc *scene) { sc.memberSaid("b").SnapshotList = held }
	playScenes(t, newGroupScene, nil, waitOf(func(l *layout, sc *scene) step { return l.awaitObstacles(sc.on("b")) }), []variant{
		{"a hold on the top", with(func(sc *scene) { sc.said("b").SnapshotList = held }), "is held"},
		{"one on a member", with(onMember), "is held"},
		{"that has no part in the check", with(onMember, func(sc *scene) { sc.on("b").RemovalCheck = &tarnv1.RemovalCheck{} }), goesOn},
	})
}

func TestRemovalCheckOfAGroupIsWrittenIfAnyPartChanges(t *testing.T) {
	checked := func(passed bool) change {
		return func(sc *scene) {
			sc.on("b").RemovalCheck = &tarnv1.RemovalCheck{Passed: passed}
			sc.memberOn("b").RemovalCheck = &tarnv1.RemovalCheck{}
		}
	}
	playScenes(t, newGroupScene, nil, verbsOf((*round).checkRemovals), []variant{
		{"none changes", with(checked(false)), "[]"},
		{"only the top does", with(checked(true)), "[check_removal]"},
	})
}
