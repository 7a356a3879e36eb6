package reconcile

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func proofOfStop(sc *scene) string {
	proof, _ := sc.proof(sc.s)
	return proof.String()
}

func switchFitsAll(sc *scene) { sc.policy.Stonith = []StonithRule{{Hosts: []string{"*"}}} }

func TestStonithRuleFitsOnlyItsHosts(t *testing.T) {
	rule := StonithRule{Hosts: []string{"[", "nas-*"}}
	for host, want := range map[string]bool{"nas-1": true, "web-1": false, "[": false} {
		if rule.Fits(host) != want {
			t.Errorf("it fits %q: %t", host, !want)
		}
	}
}

func TestPromotionsFromOneHostShareAShot(t *testing.T) {
	got := addShot(addShot(addShot(nil, "a", 0, "first"), "b", 1, "second"), "a", 0, "third")
	want := []Shot{{HostID: "a", OpIDs: []string{"first", "third"}}, {HostID: "b", Rule: 1, OpIDs: []string{"second"}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the shots are %v, want %v", got, want)
	}
}

func TestUnknownHostHasNeitherFenceNorSwitch(t *testing.T) {
	sc := newScene(t)
	switchFitsAll(sc)
	if rule := sc.stonith("gone"); rule != nil {
		t.Errorf("it has the rule %v", rule)
	}
	if class := sc.fenceClass("gone"); class != tarnv1.FenceClass_FENCE_CLASS_NONE {
		t.Errorf("it has the class %s", class)
	}
}

func TestNothingIsSwitchedOffForADeletedOwner(t *testing.T) {
	playVariants(t, with(forcedPromotion, targetIsSealed, switchFitsAll, ownerFallsSilent, ownerIsUnfenced), func(sc *scene) string {
		return fmt.Sprint(StonithDue(sc.policy, sc.view, sc.obs))
	}, []variant{
		{"a silent owner", nil, "[{a 0 [op]}]"},
		{"a deleted one", with(ownerIsDeleted), "[]"},
	})
}

func TestMissingDatasetIsAProofOnlyAfterTheUpgrade(t *testing.T) {
	confirmed := with(forcedPromotion, func(sc *scene) { sc.said("a").DemoteAck = sc.ack(0) })
	playVariants(t, confirmed, proofOfStop, []variant{{"after it", nil, "NO_DATASET"}})
	playScenes(t, newOldScene, confirmed, proofOfStop, []variant{{"before it", nil, "UNSPECIFIED"}})
}

func TestLeaseOfOneShareEndsWhileItsHostHasOthers(t *testing.T) {
	refusedFor := func(d time.Duration) change {
		return func(sc *scene) {
			sc.w.soft.Fenced(sc.f, sc.now.Add(-d))
			sc.obs = sc.w.soft.Snapshot(sc.now, sc.w.leases)
		}
	}
	playVariants(t, with(forcedPromotion), proofOfStop, []variant{
		{"it may still run", with(refusedFor(time.Second), ownerLostPool), "UNSPECIFIED"},
		{"it has ended", with(refusedFor(time.Minute), ownerLostPool), "LEASE_EXPIRED"},
	})
}

func TestCopyRefutesAnAttestationOnlyInAForcedPromotion(t *testing.T) {
	playVariants(t, with(ownerIsLate, withAttestation, copyHearsOwner), proofOfStop, []variant{
		{"planned", with(plannedPromotion), "ATTESTED"},
		{"forced", with(forcedPromotion), "UNSPECIFIED"},
	})
}

func TestNoConsentCoversASnapshotThatAnotherCopyHas(t *testing.T) {
	playVariants(t, with(forcedPromotion, targetIsSealed, snapshotOn("a", "c")), func(sc *scene) string {
		return sc.objection(sc.s, sc.loss(sc.s, tarnv1.FencingProof_FENCING_PROOF_STONITH))
	}, []variant{
		{"that copy reports", nil, "It waits: cancel it and promote that replica"},
		{"it is silent", with(func(sc *scene) { sc.miss("c") }), "--lose-snapshot 5"},
	})
}
