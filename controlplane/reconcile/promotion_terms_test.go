package reconcile

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	promotesB = "promote_replica s-b"
	begins    = "begin_promotion"
	cancels   = "cancel_promotion"
	activates = "activate"
	finalHead = 0xf1
)

func plannedPromotion(sc *scene) { sc.promoting(tarnv1.PromotionMode_PROMOTION_MODE_PLANNED) }
func forcedPromotion(sc *scene)  { sc.promoting(tarnv1.PromotionMode_PROMOTION_MODE_FORCED) }

func ownerHasStopped(sc *scene) {
	sc.f.Proof, sc.f.FinalGuid = tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK, finalHead
}

func targetIsSealed(sc *scene) {
	sc.f.Sealed, sc.f.SealedGuid = true, sc.said("b").GetHeadGuid()
	sc.said("b").SealAck = sc.ack(sc.f.GetSealedGuid())
}

func targetHasNoData(sc *scene)   { sc.said("b").HeadGuid = 0 }
func targetFallsSilent(sc *scene) { sc.pass("b") }
func consentIsTooSmall(sc *scene) { sc.f.Consent = &tarnv1.Consent{HeadGuid: 0xbad} }
func secondIsMissing(sc *scene)   { sc.f.Second = &tarnv1.SecondConsent{} }

func targetIsAhead(sc *scene) {
	sc.said("b").Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Retrying: true}
}

func TestTermsOfAnAutomaticFailover(t *testing.T) {
	lastPromotion := func(ago time.Duration, automatic bool, proof tarnv1.FencingProof) change {
		return func(sc *scene) {
			sc.f.Automatic, sc.f.Proof = automatic, proof
			sc.f.Lineage = append(sc.f.Lineage, &tarnv1.LineageEntry{Epoch: 1, OwnerReplicaId: "s-a", At: timestamppb.New(sc.now.Add(-ago))})
		}
	}
	noCopies := func(sc *scene) { sc.said("b").HeadGuid, sc.said("c").HeadGuid = 0, 0 }
	playVariants(t, with(withFailover), proposalsOf((*round).failover), []variant{
		{"all is well", nil, idle},
		{"a silent owner", with(ownerFallsSilent), promotesB},
		{"its lease may run", with(ownerIsLate), idle},
		{"it reports without a lease", with(timePasses), idle},
		{"not asked for", with(ownerFallsSilent, func(sc *scene) { clear(sc.s.ExtraSpecs) }), idle},
		{"a member", with(ownerFallsSilent, func(sc *scene) { sc.s.MemberName = "m" }), idle},
		{"not replicated", with(ownerFallsSilent, func(sc *scene) { sc.s.ReplicationType = 0 }), idle},
		{"during a promotion", with(plannedPromotion, ownerFallsSilent), idle},
		{"after a restore", with(ownerFallsSilent, afterARestore), idle},
		{"without an owner", with(ownerFallsSilent, ownerIsDeleted), idle},
		{"just after a cancelled one", with(ownerFallsSilent, lastPromotion(0, true, unproved)), idle},
		{"long after it", with(ownerFallsSilent, lastPromotion(time.Hour, true, unproved)), promotesB},
		{"just after a cancelled promotion", with(ownerFallsSilent, lastPromotion(0, false, unproved)), promotesB},
		{"just after a complete one", with(ownerFallsSilent, lastPromotion(0, true, tarnv1.FencingProof_FENCING_PROOF_STONITH)), promotesB},
		{"a copy hears the owner", with(ownerFallsSilent, copyHearsOwner), idle},
		{"it did, in an outdated report", with(ownerFallsSilent, copyHearsOwner, unreported("c")), promotesB},
		{"it did, before it fell silent", with(copyHearsOwner, func(sc *scene) { sc.pass("a", "c") }), promotesB},
		{"a standing right", with(ownerFallsSilent, ownerMayStand, withStonith), "may still serve"},
		{"no fence", with(ownerFallsSilent, ownerIsUnfenced), "nothing on that host"},
		{"no fence, but a switch", with(ownerFallsSilent, ownerIsUnfenced, withStonith), promotesB},
		{"unbound copies", with(ownerFallsSilent, targetIsUnbound), "no other replica"},
		{"unbound copies, but a switch", with(ownerFallsSilent, targetIsUnbound, withStonith), promotesB},
		{"the first copy is empty", with(ownerFallsSilent, targetHasNoData), "promote_replica s-c"},
		{"it is not ready", with(ownerFallsSilent, func(sc *scene) { sc.said("b").Ready = false }), "promote_replica s-c"},
		{"both are too far behind", with(ownerFallsSilent, func(sc *scene) { sc.obs.Hosts["a"].At = sc.obs.Now.Add(-sc.obs.TTL - time.Second) },
			func(sc *scene) { sc.s.ExtraSpecs["tarn:auto_failover"] = "10s" }), "the best replica was"},
		{"a pool that has just gone", with(ownerLosesPool), idle},
		{"a lost pool", with(ownerLostPool), promotesB},
		{"the same without a fence", with(ownerLostPool, ownerIsUnfenced), "is no proof"},
		{"the same with a standing right", with(ownerLostPool, ownerMayStand), idle},
		{"the same without copies", with(ownerLostPool, ownerMayStand, noCopies), "no other replica"},
		{"the same with unbound ones, and a switch", with(ownerLostPool, targetIsUnbound, withStonith), "no other replica"},
	})
	playVariants(t, with(withFailover, ownerFallsSilent), func(sc *scene) string {
		return fmt.Sprintf("%q", FailoverBlocked(sc.policy, sc.view, sc.obs, sc.s.Share))
	}, []variant{{"it can fail over", nil, `""`}, {"it cannot", with(ownerIsUnfenced), "nothing on that host"}})
}

func TestTermsOfARunningFailover(t *testing.T) {
	automatic := func(sc *scene) { sc.f.Automatic = true }
	playVariants(t, with(forcedPromotion), proposalsOf((*round).superviseAutoFailover), []variant{
		{"by a person", with(targetFallsSilent), idle},
		{"it has begun", with(automatic), "by itself"},
		{"of a member", with(automatic, targetFallsSilent, func(sc *scene) { sc.s.MemberName = "m" }), idle},
		{"it has gone on", with(automatic, targetIsSealed), idle},
		{"its target is lost", with(automatic, targetFallsSilent), cancels},
		{"its target is deleted", with(automatic, targetIsDeleted), cancels},
		{"after its proof", with(automatic, targetIsSealed, ownerHasStopped, targetFallsSilent), idle},
	})
}

func TestTermsOfAPlannedPromotionBeforeTheStop(t *testing.T) {
	acked := func(op string, head uint64) change {
		return func(sc *scene) { sc.said("a").DemoteAck = &tarnv1.DemoteAck{OpId: op, Epoch: 1, HeadGuid: head} }
	}
	differs := func(sc *scene) {
		sc.on("b").Comparison = &tarnv1.Comparison{Result: tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT, At: timestamppb.New(sc.now)}
	}
	open := func(sc *scene) { sc.said("a").InUse = &tarnv1.InUse{OpId: "op", Stopping: true, By: []string{"vi"}} }
	playVariants(t, with(plannedPromotion), proposalsOf((*round).stepPromotion), []variant{
		{"it has begun", nil, idle},
		{"the owner has stopped", with(acked("op", finalHead)), "commit_demotion"},
		{"in another epoch", with(acked("op", finalHead), func(sc *scene) { sc.said("a").DemoteAck.Epoch++ }), idle},
		{"for another promotion", with(acked("other", finalHead)), idle},
		{"without a snapshot", with(acked("op", 0)), idle},
		{"the target is silent", with(targetFallsSilent), "target's host is silent"},
		{"the same after a restore", with(targetFallsSilent, afterARestore), idle},
		{"it is deleted", with(targetIsDeleted), "target's host is silent"},
		{"it is late, and the owner has not reported since", with(func(sc *scene) {
			sc.miss("b")
			sc.obs.Hosts["a"].At = sc.obs.Now.Add(-2 * time.Second)
		}), idle},
		{"both are silent", with(func(sc *scene) { sc.miss("b"); sc.pass("a", "b") }), "has not been heard of"},
		{"the target differs", with(differs), "may have other data"},
		{"the same after a restore", with(differs, afterARestore), idle},
		{"files are open", with(open), "are open"},
		{"the same after a restore", with(open, afterARestore), idle},
		{"the owner is silent", with(ownerIsLate), cancels},
		{"the same after a restore", with(ownerIsLate, afterARestore), idle},
		{"its dataset is destroyed", with(ownerIsDestroyed), cancels},
		{"its pool has just gone", with(ownerLosesPool), idle},
		{"the same with a standing right", with(ownerLosesPool, ownerMayStand), "pool is lost"},
		{"the same with an unbound target", with(ownerLosesPool, targetIsUnbound), "pool is lost"},
		{"the same after a restore", with(ownerLosesPool, ownerMayStand, afterARestore), idle},
		{"only a standing right", with(ownerMayStand), idle},
		{"the time is up", with(timeIsUp), "did not come to rest"},
		{"the same after a restore", with(timeIsUp, afterARestore), idle},
	})
	playVariants(t, with(plannedPromotion, withConsent), proposalsOf((*round).stepPromotion), []variant{
		{"with a consent", nil, idle},
		{"a silent owner", with(ownerFallsSilent), promotesB},
		{"its lease may run", with(ownerIsLate), idle},
		{"the same with a switch", with(ownerIsLate, withStonith), idle},
		{"a consent that is too small", with(ownerFallsSilent, consentIsTooSmall), cancels},
		{"without the second one", with(ownerFallsSilent, secondIsMissing), "did not come to rest"},
		{"after a restore", with(ownerFallsSilent, afterARestore), idle},
		{"an empty target", with(ownerFallsSilent, targetHasNoData), "did not come to rest"},
		{"no fence", with(ownerFallsSilent, ownerIsUnfenced), "The promotion waits for"},
		{"no fence, but a switch", with(ownerFallsSilent, ownerIsUnfenced, withStonith), promotesB},
		{"no fence, but an attestation", with(ownerIsLate, ownerIsUnfenced, withAttestation), promotesB},
		{"no fence, and the owner reports", with(ownerIsUnfenced), idle},
		{"the owner is slow, and has time", with(timePasses, func(sc *scene) { sc.f.QuiesceUntil = timestamppb.New(sc.now.Add(time.Hour)) }), idle},
		{"it has no more time", with(timePasses), promotesB},
		{"it has time, but no pool", with(timePasses, ownerLosesPool, func(sc *scene) { sc.f.QuiesceUntil = timestamppb.New(sc.now.Add(time.Hour)) }), promotesB},
	})
}

func TestTermsOfAPlannedPromotionAfterTheStop(t *testing.T) {
	hasFinal := func(sc *scene) { sc.said("b").HeadGuid, sc.said("b").CheckedOpId = finalHead, "" }
	checked := func(sc *scene) { sc.said("b").CheckedOpId = "op" }
	otherProperties := func(sc *scene) { sc.said("b").DifferingProperties = []string{"acltype"} }
	hasTime := func(sc *scene) { sc.f.QuiesceUntil = timestamppb.New(sc.now.Add(time.Hour)) }
	playVariants(t, with(plannedPromotion, ownerHasStopped), proposalsOf((*round).stepPromotion), []variant{
		{"the snapshot is on its way", with(checked), idle},
		{"the owner repeats its word", with(func(sc *scene) { sc.said("a").DemoteAck = sc.ack(finalHead) }), idle},
		{"it has arrived", with(hasFinal, checked), activates},
		{"but is not checked", with(hasFinal), idle},
		{"and cannot be, without the owner", with(hasFinal, ownerFallsSilent), activates},
		{"the same if the target is not ready", with(hasFinal, ownerFallsSilent, func(sc *scene) { sc.said("b").Ready = false }), idle},
		{"or is silent, too", with(hasFinal, ownerFallsSilent, func(sc *scene) { sc.miss("b") }), idle},
		{"other properties", with(hasFinal, checked, otherProperties), "does not have the share's acltype"},
		{"the same before the arrival", with(otherProperties), idle},
		{"the same with a consent", with(hasFinal, checked, otherProperties, withConsent), "does not have the share's acltype"},
		{"and without the owner", with(hasFinal, checked, otherProperties, withConsent, ownerFallsSilent), activates},
		{"the same after a restore", with(hasFinal, checked, otherProperties, afterARestore), activates},
		{"nothing arrives", with(timePasses), "has received nothing"},
		{"the same with time left", with(timePasses, hasTime), idle},
		{"the time is up while it arrives", with(timeIsUp), idle},
		{"nothing arrives after a restore", with(timePasses, afterARestore), idle},
		{"the owner is silent", with(ownerFallsSilent), idle},
		{"the same with automatic failover", with(ownerFallsSilent, withFailover), "lacks its last snapshot"},
		{"its lease may run", with(ownerIsLate, withFailover), idle},
		{"with a standing right", with(ownerFallsSilent, withFailover, ownerMayStand, withStonith), idle},
		{"without a fence", with(ownerFallsSilent, withFailover, ownerIsUnfenced), idle},
		{"after a restore", with(ownerFallsSilent, withFailover, afterARestore), idle},
		{"a consent", with(withConsent), idle},
		{"a consent, and it has arrived", with(withConsent, hasFinal, checked, ownerFallsSilent), activates},
		{"a consent, and a silent owner", with(withConsent, ownerFallsSilent, hasTime), promotesB},
		{"a consent, and a lost pool", with(withConsent, ownerLostPool), promotesB},
		{"a consent, and nothing arrives", with(withConsent, timePasses), promotesB},
		{"the same with time left", with(withConsent, timePasses, hasTime), idle},
		{"a consent, and the time is up while it arrives", with(withConsent, timeIsUp), idle},
		{"a consent, and a target that is ahead", with(withConsent, targetIsAhead), promotesB},
	})
}

func TestTermsOfAPreparationWithAConsent(t *testing.T) {
	prepared := func(sc *scene) {
		sc.f.Preparing = &tarnv1.Preparation{OpId: "op", TargetReplicaId: "s-b", Since: timestamppb.New(sc.now), Consent: &tarnv1.Consent{}}
	}
	expired := func(sc *scene) { sc.f.Preparing.Until = sc.f.GetPreparing().GetSince() }
	second := func(by string) change {
		return func(sc *scene) { sc.f.Preparing.Second = &tarnv1.SecondConsent{GivenBy: by} }
	}
	attested := func(sc *scene) { sc.f.Preparing.Attestation = "it is off" }
	const waits, passesOn = "true " + idle, "false " + idle
	playVariants(t, with(prepared), func(sc *scene) string {
		return fmt.Sprint(sc.prepareForced(sc.s, sc.on("b")), " ", sc.outcome())
	}, []variant{
		{"all is well", nil, passesOn},
		{"without a consent", with(ownerFallsSilent, func(sc *scene) { sc.f.Preparing.Consent = nil }), passesOn},
		{"a silent owner", with(ownerFallsSilent), begins},
		{"a consent that is too small", with(ownerFallsSilent, func(sc *scene) { sc.f.Preparing.Consent.HeadGuid = 0xbad }), cancels},
		{"without the second one", with(ownerFallsSilent, second("")), waits},
		{"the same for too long", with(second(""), expired), "nobody else has agreed"},
		{"with the second one", with(ownerFallsSilent, second("bob")), begins},
		{"an empty target", with(targetHasNoData), waits},
		{"no fence", with(ownerFallsSilent, ownerIsUnfenced), waits},
		{"no fence, and the owner reports", with(ownerIsUnfenced), passesOn},
		{"no fence, but an attestation", with(ownerFallsSilent, ownerIsUnfenced, attested), begins},
		{"which does not count for a host that reports", with(ownerLostPool, ownerIsUnfenced, attested), waits},
		{"nor does a switch", with(ownerLostPool, ownerIsUnfenced, withStonith), waits},
		{"a lost pool", with(ownerLostPool), begins},
		{"the same with a standing right", with(ownerLostPool, ownerMayStand), waits},
		{"the same where only a switch proves", with(ownerLostPool, alwaysStonith), waits},
		{"no fence, and no dataset", with(ownerIsDestroyed, ownerIsUnfenced), begins},
		{"the time is up", with(expired), begins},
		{"nothing arrives", with(timePasses), begins},
		{"nothing has arrived before it began", with(timePasses, prepared), passesOn},
		{"it arrives slowly", with(timePasses, func(sc *scene) { sc.s.heard("s-b").Moved = sc.obs.Now }), passesOn},
		{"a target that is ahead", with(targetIsAhead), begins},
	})
}

func TestTermsOfAForcedPromotion(t *testing.T) {
	hasLoss := func(sc *scene) {
		sc.f.Proof, sc.f.Loss = tarnv1.FencingProof_FENCING_PROOF_STONITH, &tarnv1.LossReport{}
	}
	tookOver := func(sc *scene) { sc.said("b").ObservedRole, sc.said("b").ObservedEpoch = tarnv1.Role_ROLE_ACTIVE, 2 }
	step := proposalsOf((*round).stepPromotion)
	playVariants(t, with(forcedPromotion), step, []variant{
		{"before the seal", with(ownerFallsSilent), idle},
		{"the seal", with(func(sc *scene) { sc.said("b").SealAck = sc.ack(5) }), "commit_seal"},
		{"one without a snapshot", with(func(sc *scene) { sc.said("b").SealAck = sc.ack(0) }), idle},
		{"one of another promotion", with(func(sc *scene) { sc.said("b").SealAck = &tarnv1.DemoteAck{HeadGuid: 5} }), idle},
		{"the target is lost", with(targetFallsSilent), "target's host is silent"},
		{"the same after the loss", with(targetIsSealed, hasLoss, targetFallsSilent), activates},
		{"a discarded log has completed it", with(tookOver), "discarded"},
		{"the same after a restore", with(tookOver, afterARestore), idle},
		{"but with a standing right", with(tookOver, afterARestore, ownerMayStand), "discarded"},
		{"the target still serves", with(tookOver, func(sc *scene) { sc.said("b").Writable = true }), idle},
		{"it has been sealed", with(tookOver, targetIsSealed), idle},
		{"it was active in this epoch", with(tookOver, func(sc *scene) { sc.said("b").ObservedEpoch = 1 }), idle},
		{"it was a copy in the next", with(func(sc *scene) { sc.said("b").ObservedEpoch = 2 }), idle},
	})
	pledgeEnded := func(sc *scene) { sc.said("b").Pledge = &tarnv1.PledgeReport{Ended: true} }
	bound := func(sc *scene) { sc.bind("a", "b", "c") }
	switchedOff := func(sc *scene) { sc.obs.Stonith = map[string]observe.StonithResult{"op": {Proof: "off"}} }
	playVariants(t, with(forcedPromotion, targetIsSealed), step, []variant{
		{"the lease may run", with(ownerIsLate), idle},
		{"it has ended", with(ownerFallsSilent), "LEASE_EXPIRED"},
		{"without a report of the target", with(ownerFallsSilent, unreported("b")), idle},
		{"without an owner", with(withAttestation, ownerIsDeleted), idle},
		{"a standing right", with(ownerFallsSilent, ownerMayStand), idle},
		{"an owner that is unheard since a restore", with(ownerFallsSilent, func(sc *scene) { sc.f.UnheardReplicaIds = []string{"s-a"} }), idle},
		{"an unbound target", with(ownerFallsSilent, targetIsUnbound, pledgeEnded), idle},
		{"its pledge may run", with(ownerFallsSilent, bound), idle},
		{"it has ended", with(ownerFallsSilent, bound, pledgeEnded), "LEASE_EXPIRED"},
		{"before the seal", with(ownerFallsSilent, bound, pledgeEnded, func(sc *scene) { sc.said("b").SealAck = nil }), idle},
		{"only a switch proves", with(ownerFallsSilent, alwaysStonith), idle},
		{"it has been used", with(ownerFallsSilent, alwaysStonith, switchedOff), "STONITH"},
		{"an attestation", with(ownerIsLate, withAttestation), "ATTESTED"},
		{"while the host reports", with(withAttestation), idle},
		{"while a copy hears it", with(ownerIsLate, withAttestation, copyHearsOwner), idle},
		{"in a failover", with(ownerIsLate, withAttestation, func(sc *scene) { sc.f.Automatic = true }), idle},
		{"the owner has stopped", with(func(sc *scene) { sc.said("a").DemoteAck = sc.ack(finalHead) }), "commit_demotion"},
		{"that is in the log", with(ownerHasStopped, func(sc *scene) { sc.said("a").DemoteAck = sc.ack(finalHead) }), "commit_proof  FENCING_PROOF_DEMOTE_ACK"},
		{"it has no dataset", with(func(sc *scene) { sc.said("a").DemoteAck = sc.ack(0) }), "NO_DATASET"},
		{"it is back, and does not stop", with(ownerMayStand, timeIsUp), "has not confirmed"},
		{"the same with time left", with(ownerMayStand), idle},
		{"the same with a lease", with(timeIsUp), idle},
		{"the same after it has stopped", with(ownerMayStand, timeIsUp, ownerHasStopped), "commit_proof"},
		{"a consent that is too small", with(ownerFallsSilent, consentIsTooSmall), "It waits"},
		{"the same when the owner is back", with(ownerHasStopped, consentIsTooSmall), "what would have been lost"},
		{"but without its dataset", with(ownerHasStopped, consentIsTooSmall, ownerIsDestroyed), "It waits"},
		{"or without its pool", with(ownerHasStopped, consentIsTooSmall, ownerLostPool), "It waits"},
		{"or after a restore", with(ownerHasStopped, consentIsTooSmall, afterARestore), "It waits"},
		{"no second consent", with(ownerFallsSilent, secondIsMissing), "two people"},
		{"the same without a loss", with(secondIsMissing, ownerHasStopped, func(sc *scene) { sc.f.FinalGuid = sc.f.GetSealedGuid() }), "commit_proof"},
	})
}

func TestTermsOfSwitchingAHostOff(t *testing.T) {
	playVariants(t, with(forcedPromotion, targetIsSealed, withStonith), func(sc *scene) string {
		return fmt.Sprint(len(StonithDue(sc.policy, sc.view, sc.obs)) > 0)
	}, []variant{
		{"a silent host without a fence", with(ownerFallsSilent, ownerIsUnfenced), "true"},
		{"its lease may run", with(ownerIsLate, ownerIsUnfenced), "false"},
		{"its lease is a proof", with(ownerFallsSilent), "false"},
		{"it will be, after the pledges", with(ownerFallsSilent, func(sc *scene) { sc.bind("a", "b", "c") }), "false"},
		{"it is none", with(ownerFallsSilent, alwaysStonith), "true"},
		{"a standing right", with(ownerFallsSilent, ownerMayStand), "true"},
		{"an attestation", with(ownerFallsSilent, ownerMayStand, withAttestation), "false"},
		{"a planned promotion", with(plannedPromotion, ownerFallsSilent, ownerMayStand), "false"},
		{"before the seal", with(ownerFallsSilent, ownerMayStand, func(sc *scene) { sc.f.Sealed = false }), "false"},
		{"after its end", with(ownerFallsSilent, ownerMayStand, func(sc *scene) { sc.f.Phase = tarnv1.FencingPhase_FENCING_PHASE_ACTIVE }), "false"},
		{"without a report of the target", with(ownerFallsSilent, ownerMayStand, unreported("b")), "false"},
		{"without consent", with(ownerFallsSilent, ownerMayStand, consentIsTooSmall), "false"},
		{"a second time", with(ownerFallsSilent, ownerMayStand, func(sc *scene) { sc.obs.Stonith = map[string]observe.StonithResult{"op": {}} }), "false"},
	})
}

// snapshotOn adds a snapshot that is available on some hosts.
func snapshotOn(hosts ...string) change {
	return func(sc *scene) {
		snap := snapshotFacts{Snapshot: &tarnv1.Snapshot{Id: "snap", Guid: 5}, on: map[string]*tarnv1.SnapshotInstance{"s-b": {}}}
		for _, host := range hosts {
			snap.on["s-"+host] = &tarnv1.SnapshotInstance{Status: tarnv1.Status_STATUS_AVAILABLE}
			sc.said(host).Snapshots = []*tarnv1.SnapshotReport{{SnapshotId: "snap", Guid: 5, Present: true}}
		}
		sc.s.snapshots = []snapshotFacts{snap}
	}
}

func TestTermsOfALostSnapshot(t *testing.T) {
	playVariants(t, nil, func(sc *scene) string {
		for _, l := range sc.s.lostSnapshots(sc.said("b")) {
			return fmt.Sprintf("replicated %t, on %q", l.GetReplicated(), sc.replicaHolding(sc.s, l))
		}
		return "none"
	}, []variant{
		{"the target has it", with(snapshotOn("a", "b")), "none"},
		{"only the owner has", with(snapshotOn("a")), `false, on ""`},
		{"another copy has", with(snapshotOn("a", "c")), `true, on "s-c"`},
		{"that is silent", with(snapshotOn("a", "c"), func(sc *scene) { sc.miss("c") }), `true, on ""`},
		{"it is being deleted", with(snapshotOn("a"), func(sc *scene) { sc.s.snapshots[0].Deleting = true }), "none"},
		{"it is not taken yet", with(snapshotOn(), func(sc *scene) { sc.s.snapshots[0].Guid = 0 }), "none"},
	})
}

func TestTermsOfACleanStop(t *testing.T) {
	stopped := func(sc *scene) {
		sc.said("b").SourceStop = &tarnv1.CleanStop{Epoch: 1, HeadGuid: sc.f.GetSealedGuid(), SessionId: sc.host("a").GetSessionId()}
	}
	playVariants(t, with(forcedPromotion, targetIsSealed, ownerFallsSilent, stopped), func(sc *scene) string {
		sc.f.Loss = sc.loss(sc.s, sc.f.GetProof())
		return fmt.Sprintf("clean %t, told %t", sc.f.GetLoss().GetAfterCleanStop(), sc.lossNotice(sc.s) != nil)
	}, []variant{
		{"as usual", nil, "clean true, told false"},
		{"a crash", with(func(sc *scene) { sc.said("b").SourceStop = nil }), "clean false, told true"},
		{"of a former owner", with(func(sc *scene) { sc.said("b").SourceStop.Epoch = 0 }), "clean false"},
		{"with another snapshot", with(func(sc *scene) { sc.said("b").SourceStop.HeadGuid++ }), "clean false"},
		{"before another agent", with(func(sc *scene) { sc.host("a").SessionId = "2" }), "clean false"},
		{"with a lost snapshot", with(snapshotOn("a")), "clean false"},
		{"the owner has said more", with(ownerHasStopped), "clean false, told true"},
		{"it has said that nothing is lost", with(ownerHasStopped, func(sc *scene) { sc.f.FinalGuid = sc.f.GetSealedGuid() }), "clean false, told false"},
	})
}

func TestLastContactCountsPledges(t *testing.T) {
	pledged := func(ago time.Duration) change {
		return func(sc *scene) {
			sc.s.heard("s-b").At, sc.said("b").Pledge = sc.obs.Now, &tarnv1.PledgeReport{Ago: durationpb.New(ago)}
		}
	}
	bound := func(sc *scene) { sc.bind("a", "b") }
	playVariants(t, nil, func(sc *scene) string {
		return fmt.Sprintf("<%s>", sc.obs.Now.Sub(sc.lastContact(sc.s, sc.on("b"), sc.obs.Now.Add(-time.Minute))))
	}, []variant{
		{"no pledges are used", with(pledged(time.Second)), "<1m0s>"},
		{"a later pledge", with(bound, pledged(time.Second)), "<1s>"},
		{"an earlier one", with(bound, pledged(time.Hour)), "<1m0s>"},
		{"none", with(bound, func(sc *scene) { sc.said("b").Pledge = nil }), "<1m0s>"},
		{"the owner needs none", with(targetIsUnbound), "<0s>"},
	})
}

func TestCopyThatLetsAccountsInTakesOverOnlyByForceFromALostOwner(t *testing.T) {
	tooOpen := func(sc *scene) { sc.said("b").LackedBarrier = "/tank/ann" }
	refusal := func(force bool) func(*scene) string {
		return func(sc *scene) string {
			why, _ := Judge{sc.round}.Refusal(sc.s.Share, sc.on("b"), force, true)
			return fmt.Sprintf("%q", why)
		}
	}
	playVariants(t, with(tooOpen), refusal(false), []variant{{"planned", nil, "local accounts"}})
	playVariants(t, with(tooOpen), refusal(true), []variant{
		{"forced", nil, "local accounts"}, {"the same without the owner", with(ownerFallsSilent), `""`},
	})
	playVariants(t, with(tooOpen, withFailover, ownerFallsSilent), proposalsOf((*round).failover), []variant{
		{"a failover", nil, "promote_replica s-c"},
		{"without another copy", with(func(sc *scene) { sc.said("c").HeadGuid = 0 }), "local accounts"},
	})
	arrived := func(sc *scene) { sc.said("b").HeadGuid, sc.said("b").CheckedOpId = finalHead, "op" }
	playVariants(t, with(tooOpen, plannedPromotion, ownerHasStopped, arrived), proposalsOf((*round).stepPromotion), []variant{
		{"it turns out after the stop", nil, "local accounts"},
		{"the same with a consent", with(withConsent), "local accounts"},
		{"and without the owner", with(withConsent, ownerFallsSilent), activates},
	})
	recovering := func(sc *scene) { sc.f.OwnerReplicaId, sc.f.RecoveringFrom = "s-b", "s-c" }
	playVariants(t, with(recovering), func(sc *scene) string { return fmt.Sprint(sc.s.recoveredHead() != 0) }, []variant{
		{"a recovery ends", nil, "true"}, {"unless it is too open", with(tooOpen), "false"},
	})
	playVariants(t, with(recovering), func(sc *scene) string { return sc.describeRecovery(sc.s, true) }, []variant{
		{"its reason", nil, "its data"}, {"if it is too open", with(tooOpen), "local accounts"},
	})
}

func TestTermsOfAnArrival(t *testing.T) {
	hasFinal := func(sc *scene) { sc.said("b").HeadGuid, sc.said("b").CheckedOpId = finalHead, "" }
	playVariants(t, with(plannedPromotion, ownerHasStopped), answerOf((*round).arrived), []variant{
		{"without the owner", with(hasFinal, ownerFallsSilent), "true"},
		{"on a host that is silent, too", with(hasFinal, func(sc *scene) { sc.pass("a", "b") }), "false"},
		{"an empty target before the stop", with(targetHasNoData, func(sc *scene) { sc.f.FinalGuid, sc.said("b").CheckedOpId = 0, "op" }), "false"},
	})
	playVariants(t, nil, func(sc *scene) string { return fmt.Sprint(sc.receivesNothing(&tarnv1.Replica{Id: "new"})) }, []variant{{"an unreported copy", nil, "true"}})
}

func TestOnlyAReplicaThatIsAvailableInBothWaysHasNoFlaw(t *testing.T) {
	is := func(status, shown tarnv1.Status) []change {
		return with(func(sc *scene) {
			sc.on("b").Status, sc.on("b").ManualReset = status, &tarnv1.ManualReset{Status: shown}
		})
	}
	playVariants(t, nil, func(sc *scene) string { return fmt.Sprint(sc.ownFlaws(sc.s, sc.on("b"))&flawUnavailable != 0) }, []variant{
		{"as usual", nil, "false"},
		{"reset to error", is(tarnv1.Status_STATUS_AVAILABLE, tarnv1.Status_STATUS_ERROR), "true"},
		{"a failed one that is reset", is(tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_AVAILABLE), "true"},
	})
}

func TestLagAgainstAFormerOwnerCountsFromTheEndOfItsEpoch(t *testing.T) {
	movedAgo := func(ago ...time.Duration) []change {
		return with(func(sc *scene) {
			sc.f.Epoch, sc.f.Lineage = 3, []*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: "s-c"}, {Epoch: 2, OwnerReplicaId: "s-c"}, {Epoch: 3, OwnerReplicaId: "s-a"}}
			for i, e := range sc.f.Lineage {
				if ago[i] > 0 {
					e.At = timestamppb.New(sc.now.Add(-ago[i]))
				}
			}
		})
	}
	playVariants(t, nil, func(sc *scene) string { return fmt.Sprint(sc.behindOwner(sc.s, "s-b")) }, []variant{
		{"the next epoch", movedAgo(9*time.Hour, 2*time.Hour, time.Hour), "2h0m0s true"},
		{"the first one with a time", movedAgo(9*time.Hour, 0, time.Hour), "1h0m0s true"},
	})
}

func TestPromotionThatHasEndedAfterTheBackupIsNotCancelled(t *testing.T) {
	w := two(t)
	w.restore(w.backup())
	isRestored := func(sc *scene) { sc.view = w.fsm.View() }
	tookOver := func(sc *scene) { sc.said("b").ObservedRole, sc.said("b").ObservedEpoch = tarnv1.Role_ROLE_ACTIVE, 2 }
	playVariants(t, with(plannedPromotion, isRestored), answerOf((*round).revocable), []variant{
		{"its target is a copy", nil, "true"}, {"it is active", with(tookOver), "false"},
	})
}
