package reconcile

import (
	"fmt"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func ownerAcknowledges(sc *scene) { sc.said("a").DemoteAck = sc.ack(finalHead) }

func targetReports(role tarnv1.Role, epoch uint64) change {
	return func(sc *scene) { sc.said("b").ObservedRole, sc.said("b").ObservedEpoch = role, epoch }
}

func TestPromotionTakesOneStepInARound(t *testing.T) {
	playVariants(t, nil, verbsOf((*round).stepPromotion), []variant{
		{"a demotion before a cancellation", with(plannedPromotion, ownerAcknowledges, targetFallsSilent), "[commit_demotion]"},
		{"a demotion before a weaker proof", with(forcedPromotion, targetIsSealed, ownerAcknowledges, ownerFallsSilent), "[commit_demotion]"},
		{"force in place of a cancellation", with(plannedPromotion, ownerHasStopped, withConsent, timePasses), "[promote_replica]"},
	})
}

func TestStopWithoutALimitHasTimeWhileItAdvances(t *testing.T) {
	receives := func(sc *scene) { sc.s.heard("s-b").Moved = sc.obs.Now }
	playVariants(t, with(plannedPromotion, ownerHasStopped, timePasses), answerOf((*round).timeUp), []variant{
		{"nothing arrives", nil, "true"},
		{"the target receives", with(receives), "false"},
		{"the same with a limit", with(receives, timeIsUp), "true"},
	})
}

func TestTermsOfAPromotionThatEndedAfterTheBackup(t *testing.T) {
	const active, secondary = tarnv1.Role_ROLE_ACTIVE, tarnv1.Role_ROLE_SECONDARY
	playVariants(t, with(plannedPromotion), answerOf((*round).tookOver), []variant{
		{"the target is active in the next epoch", with(logIsRestored, targetReports(active, 2)), "true"},
		{"in a later one", with(logIsRestored, targetReports(active, 3)), "false"},
		{"it is a copy", with(logIsRestored, targetReports(secondary, 2)), "false"},
		{"nothing was restored", with(targetReports(active, 2)), "false"},
	})
}

func TestLaterEpochInARestoredLogIsNoDiscardedTakeover(t *testing.T) {
	playVariants(t, with(forcedPromotion, targetReports(tarnv1.Role_ROLE_ACTIVE, 3)), answerOf((*round).targetHasTakenOver), []variant{
		{"the log was never restored", nil, "true"},
		{"it was", with(logIsRestored), "false"},
	})
}

func TestDeletedTargetIsGoneWithoutANewReportOfTheOwner(t *testing.T) {
	newLeader := func(sc *scene) {
		sc.obs.Since = sc.obs.Now.Add(-2*sc.obs.TTL - time.Second)
		sc.obs.Hosts["a"].At = sc.obs.Now.Add(-2 * time.Second)
	}
	playVariants(t, with(plannedPromotion, newLeader), answerOf((*round).targetGone), []variant{
		{"it reports", nil, "false"},
		{"it is deleted", with(targetIsDeleted), "true"},
	})
}

func cancellationOfOp(sc *scene) string {
	sc.proposeCancel(sc.s, "op")
	return fmt.Sprint("unless forced: ", sc.rest[0].GetCancelPromotion().GetUnlessForced())
}

func TestCancellationOfAPreparationYieldsToAnUnseenConsent(t *testing.T) {
	prepared := func(op string, consent *tarnv1.Consent) change {
		return func(sc *scene) { sc.f.Preparing = &tarnv1.Preparation{OpId: op, Consent: consent} }
	}
	playVariants(t, nil, cancellationOfOp, []variant{
		{"no consent", with(prepared("op", nil)), "true"},
		{"a consent", with(prepared("op", &tarnv1.Consent{})), "false"},
		{"that of another promotion", with(prepared("other", &tarnv1.Consent{})), "true"},
	})
}

func TestCancellationOfAStopYieldsToAnUnseenConsent(t *testing.T) {
	playVariants(t, with(plannedPromotion), cancellationOfOp, []variant{
		{"no consent", nil, "true"},
		{"a consent", with(withConsent), "false"},
		{"that of another promotion", with(withConsent, func(sc *scene) { sc.f.OpId = "other" }), "true"},
		{"that of a failover", with(withConsent, func(sc *scene) { sc.f.Automatic = true }), "true"},
		{"that of one that has ended", with(withConsent, func(sc *scene) { sc.f.Phase = tarnv1.FencingPhase_FENCING_PHASE_ACTIVE }), "true"},
	})
}

func TestTermsOfTheWaitForAnAttestation(t *testing.T) {
	playVariants(t, with(plannedPromotion, withConsent, ownerFallsSilent, ownerIsUnfenced), answerOf((*round).awaitsAttestation), []variant{
		{"nothing proves the stop", nil, "true"},
		{"the owner has confirmed it", with(ownerHasStopped), "false"},
	})
	playVariants(t, with(ownerIsUnfenced), answerOf(func(r *round, s *shareFacts) bool { return r.needsAttestation(s, "") }), []variant{
		{"an owner without a fence", nil, "true"},
		{"no owner", with(ownerIsDeleted), "false"},
	})
}

func TestPromotionWithoutAnOwnerIsNotForced(t *testing.T) {
	mustForce := func(sc *scene) string { return fmt.Sprint(sc.mustForce(sc.s, sc.on("b"))) }
	playVariants(t, with(plannedPromotion, withConsent, ownerHasStopped, timePasses), mustForce, []variant{
		{"nothing arrives from the owner", nil, "true"},
		{"it is deleted", with(ownerIsDeleted), "false"},
	})
}
