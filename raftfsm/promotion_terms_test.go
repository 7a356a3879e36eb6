package raftfsm

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	noProof       = tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
	attestedProof = tarnv1.FencingProof_FENCING_PROOF_OPERATOR_ATTESTED
	keptHead      = 0xb0
)

func (sc *scene) promoting(mode tarnv1.PromotionMode) {
	f := sc.fencing
	f.Phase, f.Mode, f.OpId, f.TargetReplicaId = tarnv1.FencingPhase_FENCING_PHASE_FENCING, mode, "op", "s-r2"
	f.StartedAt, sc.target.Status = sc.now, tarnv1.Status_STATUS_REPLICATION_CHANGE
}

func (sc *scene) sealed() {
	sc.promoting(forced)
	sc.fencing.Sealed, sc.fencing.SealedGuid = true, keptHead
}

func (sc *scene) ended() { sc.fencing.Phase = tarnv1.FencingPhase_FENCING_PHASE_ACTIVE }

func (sc *scene) prepared(op string) *tarnv1.Preparation {
	sc.fencing.Preparing = &tarnv1.Preparation{OpId: op, TargetReplicaId: "s-r2"}
	return sc.fencing.GetPreparing()
}

func (sc *scene) reverting() { sc.share.ResizeStatus = tarnv1.Status_STATUS_REVERTING }

// withAddressElsewhere gives the share an address from a pool of another zone.
func (sc *scene) withAddressElsewhere() {
	mutable(sc.own, &sc.s.addressPools).put(&tarnv1.AddressPool{Id: "p", Name: "p", AvailabilityZones: []string{"elsewhere"}})
	sc.share.ExtraSpecs[extraspec.AddressPoolKey] = "p"
}

// withSnapshot adds a snapshot. Its instance on the target has the status, unless that is zero.
func (sc *scene) withSnapshot(guid uint64, onTarget tarnv1.Status) *tarnv1.Snapshot {
	snap := &tarnv1.Snapshot{Id: "snap", ShareId: "s", Guid: guid}
	mutable(sc.own, &sc.s.snapshots).put(snap)
	if onTarget != 0 {
		mutable(sc.own, &sc.s.instances).put(&tarnv1.SnapshotInstance{Id: "i", SnapshotId: "snap", ReplicaId: "s-r2", Status: onTarget})
	}
	return snap
}

func someLoss() *tarnv1.LossReport {
	return &tarnv1.LossReport{KeptGuid: keptHead, KeptAge: durationpb.New(time.Minute), Bound: "at_least", EpochFrom: 1, EpochTo: 2}
}

func noLoss() *tarnv1.LossReport {
	return &tarnv1.LossReport{KeptGuid: keptHead, KeptAge: durationpb.New(time.Minute), Bound: "exact"}
}

func applyPromote(tx *txn, c *raftv1.PromoteReplica) *Error {
	return refusalOf(tx.promoteReplica(c, "ann"))
}

func TestTermsOfANewPromotion(t *testing.T) {
	type cmd = *raftv1.PromoteReplica
	p := play[cmd]{apply: applyPromote, usual: func(*scene) cmd {
		return &raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: planned, ExpectedEpoch: 1}
	}}
	automatic := func(sc *scene, c cmd) { c.Automatic, sc.share.ExtraSpecs[extraspec.AutoFailoverKey] = true, "5m" }
	down := tarnv1.HostState_HOST_STATE_DOWN
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown replica", func(_ *scene, c cmd) { c.Id = "x" }, "id: "},
		{"no operation", func(_ *scene, c cmd) { c.OpId = "" }, "op_id: must be set"},
		{"no time to wait", func(_ *scene, c cmd) { c.Wait = durationpb.New(0) }, "wait: "},
		{"the same in the first version", func(sc *scene, c cmd) { c.Wait, sc.s.minVersion = durationpb.New(0), baseVersion }, changesShare},
		{"planned and attested", func(_ *scene, c cmd) { c.Attestation = "off" }, "mode: "},
		{"planned and automatic", automatic, "mode: "},
		{"the same with a catch-up", func(sc *scene, c cmd) { automatic(sc, c); c.CatchUp = true }, changesShare},
		{"the same in 0.9", func(sc *scene, c cmd) { automatic(sc, c); c.CatchUp, sc.s.minVersion = true, Version14 }, "mode: "},
		{"planned as the last resort", func(_ *scene, c cmd) { c.LastResort = true }, "last_resort: "},
		{"the same before that existed", func(sc *scene, c cmd) { c.LastResort, sc.s.minVersion = true, Version7-1 }, changesShare},
		{"the last resort of no promotion", func(_ *scene, c cmd) { c.Mode, c.LastResort = forced, true }, "is not running"},
		{"forced with a catch-up", func(_ *scene, c cmd) { c.Mode, c.CatchUp = forced, true }, changesShare},
		{"the same before that existed", func(sc *scene, c cmd) { c.Mode, c.CatchUp, sc.s.minVersion = forced, true, Version7-1 }, "catch_up: "},
		{"forced, in that version", func(sc *scene, c cmd) { c.Mode, sc.s.minVersion = forced, Version7-1 }, changesShare},
		{"a failover with a catch-up", func(sc *scene, c cmd) { automatic(sc, c); c.Mode, c.CatchUp = forced, true }, "catch_up: "},
		{"a failover", func(sc *scene, c cmd) { automatic(sc, c); c.Mode = forced }, changesShare},
		{"an attested failover", func(sc *scene, c cmd) { automatic(sc, c); c.Mode, c.Attestation = forced, "off" }, "attestation: "},
		{"forced and attested", func(_ *scene, c cmd) { c.Mode, c.Attestation = forced, "off" }, changesShare},
		{"a failover that is not allowed", func(_ *scene, c cmd) { c.Mode, c.Automatic = forced, true }, "automatic: "},
		{"not replicated", func(sc *scene, _ cmd) { sc.share.ReplicationType = 0 }, "not replicated"},
		{"writable", func(sc *scene, _ cmd) { sc.share.ReplicationType = tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE }, "by itself"},
		{"off-site", func(sc *scene, _ cmd) { sc.target.Offsite = &tarnv1.Offsite{} }, "never promoted"},
		{"during another", func(sc *scene, c cmd) { sc.promoting(planned); c.OpId = "next" }, "is running"},
		{"while another is prepared", func(sc *scene, _ cmd) { sc.prepared("other") }, "catches up first"},
		{"the owner, whatever its state", func(sc *scene, c cmd) { c.Id, sc.owner.ReplicaState = "s-r1", inSync }, "active already"},
		{"another active replica", func(sc *scene, _ cmd) { sc.target.ReplicaState = active }, "active already"},
		{"an outdated epoch", func(_ *scene, c cmd) { c.ExpectedEpoch = 7 }, "expected_epoch: "},
		{"during a revert", func(sc *scene, _ cmd) { sc.reverting() }, "being reverted"},
		{"the same by force", func(sc *scene, c cmd) { sc.reverting(); c.Mode = forced }, changesShare},
		{"the same after its preparation", func(sc *scene, _ cmd) { sc.reverting(); sc.prepared("op") }, changesShare},
		{"after a restore", func(sc *scene, _ cmd) { sc.fencing.NewerEpoch = 5 }, "not settled"},
		{"the same by force", func(sc *scene, c cmd) { sc.fencing.NewerEpoch, c.Mode = 5, forced }, changesShare},
		{"the same as a failover", func(sc *scene, c cmd) { automatic(sc, c); sc.fencing.NewerEpoch, c.Mode = 5, forced }, "not settled"},
		{"to a host that is down", func(sc *scene, _ cmd) { sc.targetHost.State = down }, "is down"},
		{"the same by force", func(sc *scene, c cmd) { sc.targetHost.State, c.Mode = down, forced }, changesShare},
		{"the same in the first version", func(sc *scene, _ cmd) { sc.targetHost.State, sc.s.minVersion = down, baseVersion }, changesShare},
		{"to a host that clients do not reach", func(sc *scene, _ cmd) { sc.withAddressElsewhere() }, "would not reach"},
		{"the same by force", func(sc *scene, c cmd) { sc.withAddressElsewhere(); c.Mode = forced }, changesShare},
		{"the same after its preparation", func(sc *scene, _ cmd) { sc.withAddressElsewhere(); sc.prepared("op") }, changesShare},
		{"out of sync", func(sc *scene, _ cmd) { sc.target.ReplicaState = outOfSync }, "replica_state: "},
		{"the same by an operator", func(sc *scene, c cmd) { sc.target.ReplicaState, c.AllowOutOfSync = outOfSync, true }, changesShare},
		{"failed", func(sc *scene, _ cmd) { sc.target.Status = tarnv1.Status_STATUS_ERROR }, "status: "},
		{"the same by an operator", func(sc *scene, c cmd) { sc.target.Status, c.AllowOutOfSync = tarnv1.Status_STATUS_ERROR, true }, changesShare},
		{"being deleted, by an operator", func(sc *scene, c cmd) { sc.target.Status, c.AllowOutOfSync = deleting, true }, "status: "},
		{"repeated while it is prepared", func(sc *scene, c cmd) { sc.prepared("op"); c.CatchUp = true }, leavesShare},
		{"forced while it is prepared", func(sc *scene, c cmd) { sc.prepared("op"); c.CatchUp, c.Mode = true, forced }, changesShare},
	})
	consenting := func(_ *scene, c cmd) { c.Consent = &tarnv1.Consent{} }
	hasConsent := func(sc *scene) bool { return sc.after().GetFencing().GetConsent() != nil }
	isStopped := func(sc *scene) bool { return isFencing(sc.after()) }
	p.effects(t, []effect[cmd]{
		{"the owner stops at once", nil, isStopped},
		{"it goes on during a catch-up", func(_ *scene, c cmd) { c.CatchUp = true }, func(sc *scene) bool { return !isStopped(sc) }},
		{"the first version has none", func(sc *scene, c cmd) { c.CatchUp, sc.s.minVersion = true, baseVersion }, isStopped},
		{"a planned one takes no consent", consenting, func(sc *scene) bool { return !hasConsent(sc) }},
		{"it did before version 7", func(sc *scene, c cmd) { consenting(sc, c); sc.s.minVersion = Version7 - 1 }, hasConsent},
		{"a forced one does", func(sc *scene, c cmd) { consenting(sc, c); c.Mode = forced }, hasConsent},
	})
}

func TestTermsOfARepeatedPromotion(t *testing.T) {
	type cmd = *raftv1.PromoteReplica
	p := play[cmd]{apply: applyPromote, usual: func(sc *scene) cmd {
		sc.promoting(planned)
		return &raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: forced}
	}}
	newest := func(_ *scene, c cmd) { c.Consent = &tarnv1.Consent{Newest: true} }
	p.variants(t, []variant[cmd]{
		{"forced", nil, changesShare},
		{"planned again", func(_ *scene, c cmd) { c.Mode = planned }, leavesShare},
		{"planned again with a catch-up", func(_ *scene, c cmd) { c.Mode, c.CatchUp = planned, true }, leavesShare},
		{"planned after the force", func(sc *scene, c cmd) { sc.fencing.Mode, c.Mode = forced, planned }, "forced already"},
		{"with another target", func(_ *scene, c cmd) { c.Id = "s-r1" }, "is of replica"},
		{"after its end", func(sc *scene, _ cmd) { sc.ended(); sc.fencing.OwnerReplicaId, sc.fencing.Proof = "s-r2", proofAck }, leavesShare},
		{"after its end with another", func(sc *scene, _ cmd) { sc.ended(); sc.fencing.Proof = proofAck }, "has ended without"},
		{"for the owner of a cancelled one", func(sc *scene, c cmd) { sc.ended(); c.Id = "s-r1" }, "has ended without"},
		{"after the demotion", func(sc *scene, _ cmd) { sc.fencing.Proof = proofAck }, "without loss"},
		{"the same when it is forced", func(sc *scene, _ cmd) { sc.fencing.Proof, sc.fencing.Mode = proofAck, forced }, leavesShare},
		{"by a failover", func(_ *scene, c cmd) { c.Automatic = true }, leavesShare},
		{"as the last resort, without consent", func(_ *scene, c cmd) { c.LastResort = true }, "last_resort: "},
		{"the same before that existed", func(sc *scene, c cmd) { c.LastResort, sc.s.minVersion = true, Version7-1 }, leavesShare},
		{"the same when it is forced", func(sc *scene, c cmd) { c.LastResort, sc.fencing.Mode = true, forced }, leavesShare},
		{"with the newest states", newest, changesShare},
		{"the same when it is forced", func(sc *scene, c cmd) { newest(sc, c); sc.fencing.Mode = forced }, "consent.newest: "},
	})
	isForced := func(sc *scene) bool { return sc.after().GetFencing().GetMode() == forced }
	waiting := func(sc *scene) {
		sc.fencing.Mode, sc.fencing.Second = forced, &tarnv1.SecondConsent{AskedBy: "user:bob/1"}
	}
	askedBy := func(actor string) func(*scene) bool {
		return func(sc *scene) bool { return sc.after().GetFencing().GetSecond().GetAskedBy() == actor }
	}
	p.effects(t, []effect[cmd]{
		{"it is forced", nil, isForced},
		{"with a catch-up it stays planned", func(_ *scene, c cmd) { c.CatchUp = true }, func(sc *scene) bool { return !isForced(sc) }},
		{"a forced one takes the new consent", func(sc *scene, c cmd) { sc.fencing.Mode, sc.fencing.Automatic, c.CatchUp = forced, true, true },
			func(sc *scene) bool { return !sc.after().GetFencing().GetAutomatic() }},
		{"the same consent is the second", func(sc *scene, _ cmd) { waiting(sc) }, askedBy("user:bob/1")},
		{"another one is a first", func(sc *scene, c cmd) { waiting(sc); c.Consent = &tarnv1.Consent{HeadGuid: 1} }, askedBy("ann")},
		{"so is one in another mode", func(sc *scene, _ cmd) { waiting(sc); sc.fencing.Mode = planned }, askedBy("ann")},
	})
}

func TestTermsOfACancellation(t *testing.T) {
	type cmd = *raftv1.CancelPromotion
	p := play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.cancelPromotion(c)) },
		usual: func(sc *scene) cmd {
			sc.promoting(planned)
			return &raftv1.CancelPromotion{ShareId: "s", OpId: "op"}
		},
	}
	proved := func(proof tarnv1.FencingProof) func(*scene, cmd) {
		return func(sc *scene, _ cmd) { sc.fencing.Mode, sc.fencing.Proof = forced, proof }
	}
	agreed := func(sc *scene, c cmd) {
		sc.ended()
		sc.prepared("op").Consent, c.UnlessForced = &tarnv1.Consent{}, true
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.ShareId = "x" }, "share_id: "},
		{"no operation", func(sc *scene, c cmd) { c.OpId, sc.fencing.OpId = "", "" }, "is not running"},
		{"another operation", func(_ *scene, c cmd) { c.OpId = "other" }, "is not running"},
		{"the same beside a preparation", func(sc *scene, c cmd) { sc.prepared("third"); c.OpId = "other" }, "is not running"},
		{"repeated", func(sc *scene, _ cmd) { sc.ended() }, leavesShare},
		{"too late", func(sc *scene, _ cmd) { sc.ended(); sc.fencing.Proof = proofAck }, "is complete"},
		{"a preparation with a consent", agreed, "unless_forced: "},
		{"the same after its cancellation", func(sc *scene, c cmd) { agreed(sc, c); sc.fencing.Preparing.Cancelled = true }, "the share "},
		{"unless forced", func(_ *scene, c cmd) { c.UnlessForced = true }, changesShare},
		{"the same with a consent", func(sc *scene, c cmd) { c.UnlessForced, sc.fencing.Consent = true, &tarnv1.Consent{} }, "agreed to force"},
		{"the same when it is forced", func(sc *scene, c cmd) { c.UnlessForced, sc.fencing.Mode = true, forced }, "has forced"},
		{"the same for a failover", func(sc *scene, c cmd) {
			c.UnlessForced, sc.fencing.Mode, sc.fencing.Automatic, sc.fencing.Consent = true, forced, true, &tarnv1.Consent{}
		}, changesShare},
		{"after the demotion", func(sc *scene, _ cmd) { sc.fencing.Proof = proofAck }, changesShare},
		{"the same in the first version", func(sc *scene, _ cmd) { sc.fencing.Proof, sc.s.minVersion = proofAck, baseVersion }, changesShare},
		{"forced, without a proof", proved(noProof), changesShare},
		{"forced, after the lease", proved(proofLease), "for good"},
		{"forced, after the demotion", proved(proofAck), changesShare},
		{"the same with a loss", func(sc *scene, c cmd) { proved(proofAck)(sc, c); sc.fencing.Loss = someLoss() }, "for good"},
		{"the same in the first version", func(sc *scene, c cmd) { proved(proofAck)(sc, c); sc.s.minVersion = baseVersion }, "for good"},
	})
	targetIs := func(want tarnv1.Status) func(*scene) bool {
		return func(sc *scene) bool { r, _ := sc.s.Replica("s-r2"); return r.GetStatus() == want }
	}
	longLineage := func(sc *scene, _ cmd) { sc.fencing.Lineage = slices.Repeat(sc.fencing.GetLineage()[:1], maxLineage) }
	hasEpochs := func(n int) func(*scene) bool {
		return func(sc *scene) bool { return len(sc.after().GetFencing().GetLineage()) == n }
	}
	p.effects(t, []effect[cmd]{
		{"the target is available again", nil, targetIs(available)},
		{"one that is being deleted is not", func(sc *scene, _ cmd) { sc.target.Status = deleting }, targetIs(deleting)},
		{"the lineage is bounded", longLineage, hasEpochs(maxLineage)},
		{"it was not in the first version", func(sc *scene, c cmd) { longLineage(sc, c); sc.s.minVersion = baseVersion }, hasEpochs(maxLineage + 1)},
	})
}

func TestTermsOfADemotion(t *testing.T) {
	type cmd = *raftv1.CommitDemotion
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.commitDemotion(c)) },
		usual: func(sc *scene) cmd {
			sc.promoting(planned)
			return &raftv1.CommitDemotion{ShareId: "s", OpId: "op", Epoch: 1, FinalGuid: keptHead}
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"unknown share", func(_ *scene, c cmd) { c.ShareId = "x" }, "share_id: "},
		{"after the end", func(sc *scene, _ cmd) { sc.ended() }, "op_id: "},
		{"no operation", func(sc *scene, c cmd) { c.OpId, sc.fencing.OpId = "", "" }, "op_id: "},
		{"another operation", func(_ *scene, c cmd) { c.OpId = "other" }, "op_id: "},
		{"another epoch", func(_ *scene, c cmd) { c.Epoch = 2 }, "epoch: "},
		{"no snapshot", func(_ *scene, c cmd) { c.FinalGuid = 0 }, "final_guid: must be set"},
		{"repeated", func(sc *scene, _ cmd) { sc.fencing.FinalGuid = keptHead }, leavesShare},
		{"another snapshot", func(sc *scene, _ cmd) { sc.fencing.FinalGuid = 1 }, "another snapshot"},
	})
}

func TestTermsOfASeal(t *testing.T) {
	type cmd = *raftv1.CommitSeal
	play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.commitSeal(c)) },
		usual: func(sc *scene) cmd {
			sc.promoting(forced)
			return &raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: keptHead}
		},
	}.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"planned", func(sc *scene, _ cmd) { sc.fencing.Mode = planned }, "only a forced"},
		{"no snapshot", func(_ *scene, c cmd) { c.HeadGuid = 0 }, "must be set"},
		{"repeated", func(sc *scene, _ cmd) { sc.sealed() }, leavesShare},
		{"another snapshot", func(sc *scene, c cmd) { sc.sealed(); c.HeadGuid = 1 }, "another snapshot"},
	})
}

func TestTermsOfAProof(t *testing.T) {
	type cmd = *raftv1.CommitProof
	p := play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.commitProof(c)) },
		usual: func(sc *scene) cmd {
			sc.sealed()
			return &raftv1.CommitProof{ShareId: "s", OpId: "op", Epoch: 1, Proof: proofLease, Loss: someLoss()}
		},
	}
	const noDataset = tarnv1.FencingProof_FENCING_PROOF_NO_DATASET
	demoted := func(sc *scene, _ cmd) { sc.fencing.Proof, sc.fencing.FinalGuid = proofAck, 0xf1 }
	lost := func(id string, guid uint64, replicated bool) func(*scene, cmd) {
		return func(sc *scene, c cmd) {
			sc.withSnapshot(5, 0)
			c.Loss.LostSnapshots = []*tarnv1.LostSnapshot{{SnapshotId: id, Guid: guid, Replicated: replicated}}
		}
	}
	allowing := func(d time.Duration) func(*scene, cmd) {
		return func(sc *scene, _ cmd) { sc.fencing.Consent = &tarnv1.Consent{MaxLoss: durationpb.New(d)} }
	}
	silent := func(sc *scene, c cmd) {
		allowing(time.Second)(sc, c)
		c.Loss.LastContact = timestamppb.New(sc.now.AsTime().Add(-time.Minute))
	}
	exact := func(change func(*tarnv1.LossReport)) func(*scene, cmd) {
		return func(sc *scene, c cmd) { allowing(time.Second)(sc, c); c.Loss = noLoss(); change(c.GetLoss()) }
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"planned", func(sc *scene, _ cmd) { sc.fencing.Mode = planned }, "op_id: "},
		{"before the seal", func(sc *scene, _ cmd) { sc.fencing.Sealed = false }, "not sealed"},
		{"without a report", func(sc *scene, c cmd) { c.Loss, sc.fencing.SealedGuid = nil, 0 }, "must be reported"},
		{"about another snapshot", func(_ *scene, c cmd) { c.Loss.KeptGuid = 1 }, "must be reported"},
		{"after a demotion", demoted, "stronger proof"},
		{"that demotion", func(sc *scene, c cmd) { demoted(sc, c); c.Proof = proofAck }, changesShare},
		{"a demotion that was none", func(_ *scene, c cmd) { c.Proof = proofAck }, "has not confirmed"},
		{"no dataset", func(_ *scene, c cmd) { c.Proof = noDataset }, changesShare},
		{"the same in 0.9", func(sc *scene, c cmd) { c.Proof, sc.s.minVersion = noDataset, Version14 }, "must be one of"},
		{"attested", func(sc *scene, c cmd) { c.Proof, sc.fencing.Attestation = attestedProof, "off" }, changesShare},
		{"attested by no one", func(_ *scene, c cmd) { c.Proof = attestedProof }, "no operator"},
		{"the same in the first version", func(sc *scene, c cmd) { c.Proof, sc.s.minVersion = attestedProof, baseVersion }, changesShare},
		{"attested in a failover", func(sc *scene, c cmd) {
			c.Proof, sc.fencing.Attestation, sc.fencing.Automatic = attestedProof, "off", true
		}, "no operator"},
		{"against a standing right", func(sc *scene, _ cmd) { sc.fencing.OnIsolation = tarnv1.OnIsolation_ON_ISOLATION_SERVE }, "without a lease"},
		{"for a target that is not bound", func(sc *scene, _ cmd) { sc.fencing.Pledging = &tarnv1.Pledging{} }, "without a lease"},
		{"without a fence", func(sc *scene, _ cmd) { sc.ownerHost.FenceClass = 0 }, "nothing on host"},
		{"without an owner", func(sc *scene, _ cmd) { sc.fencing.OwnerReplicaId = "gone" }, changesShare},
		{"a snapshot has arrived", func(sc *scene, _ cmd) { sc.withSnapshot(5, available) }, changesShare},
		{"it is on its way", func(sc *scene, _ cmd) { sc.withSnapshot(5, tarnv1.Status_STATUS_CREATING) }, "write it anew"},
		{"the same in the first version", func(sc *scene, _ cmd) { sc.withSnapshot(5, 0); sc.s.minVersion = baseVersion }, changesShare},
		{"it is not taken yet", func(sc *scene, _ cmd) { sc.withSnapshot(0, 0) }, changesShare},
		{"it is being deleted", func(sc *scene, _ cmd) { sc.withSnapshot(5, 0).Deleting = true }, changesShare},
		{"it is listed", lost("snap", 5, false), changesShare},
		{"another of its GUID is listed", lost("other", 5, false), "write it anew"},
		{"another GUID is listed", lost("snap", 6, false), "write it anew"},
		{"it was replicated", lost("snap", 5, true), "lost_guids"},
		{"the same with consent", func(sc *scene, c cmd) {
			lost("snap", 5, true)(sc, c)
			sc.fencing.Consent = &tarnv1.Consent{LostGuids: []uint64{5}}
		}, changesShare},
		{"consent to this head", func(sc *scene, _ cmd) { sc.fencing.Consent = &tarnv1.Consent{HeadGuid: keptHead} }, changesShare},
		{"consent to another", func(sc *scene, _ cmd) { sc.fencing.Consent = &tarnv1.Consent{HeadGuid: 1} }, "another head_guid"},
		{"consent to enough", allowing(time.Minute), changesShare},
		{"consent to less", allowing(time.Second), "larger max_loss"},
		{"the same after a silence", silent, changesShare},
		{"which did not count before version 7", func(sc *scene, c cmd) { silent(sc, c); sc.s.minVersion = Version7 - 1 }, "larger max_loss"},
		{"an old head without a loss", exact(func(*tarnv1.LossReport) {}), changesShare},
		{"an exact loss of bytes", exact(func(l *tarnv1.LossReport) { l.LastKnownDirtyBytes = 1 }), "larger max_loss"},
		{"an exact loss of a snapshot", exact(func(l *tarnv1.LossReport) { l.LostSnapshots = []*tarnv1.LostSnapshot{{}} }), "larger max_loss"},
	})
}

func TestTermsOfAnActivation(t *testing.T) {
	type cmd = *raftv1.Activate
	p := play[cmd]{
		apply: func(tx *txn, c cmd) *Error { return refusalOf(tx.activate(c)) },
		usual: func(sc *scene) cmd {
			sc.sealed()
			sc.fencing.Proof, sc.fencing.Loss = proofLease, someLoss()
			return &raftv1.Activate{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: keptHead}
		},
	}
	done := func(sc *scene, _ cmd) { sc.ended(); sc.fencing.Epoch = 2 }
	unreported := func(mode tarnv1.PromotionMode, proof tarnv1.FencingProof, final uint64) func(*scene, cmd) {
		return func(sc *scene, _ cmd) {
			sc.fencing.Mode, sc.fencing.Proof, sc.fencing.FinalGuid, sc.fencing.Loss = mode, proof, final, nil
		}
	}
	p.variants(t, []variant[cmd]{
		{"as usual", nil, changesShare},
		{"repeated", done, leavesShare},
		{"during a promotion of the next epoch", func(sc *scene, _ cmd) { sc.fencing.Epoch = 2 }, "epoch: "},
		{"after another one", func(sc *scene, c cmd) { done(sc, c); c.OpId = "other" }, "op_id: "},
		{"no operation", func(sc *scene, c cmd) { done(sc, c); c.OpId, sc.fencing.OpId = "", "" }, "op_id: "},
		{"two epochs later", func(sc *scene, c cmd) { done(sc, c); sc.fencing.Epoch = 3 }, "op_id: "},
		{"after its cancellation", func(sc *scene, c cmd) { done(sc, c); sc.fencing.Proof = noProof }, "op_id: "},
		{"without its target", func(sc *scene, _ cmd) { sc.fencing.TargetReplicaId = "gone" }, "target_replica_id: "},
		{"no head", func(_ *scene, c cmd) { c.HeadGuid = 0 }, "must be set"},
		{"no proof", func(sc *scene, _ cmd) { sc.fencing.Proof = noProof }, "nothing proves"},
		{"no seal", func(sc *scene, _ cmd) { sc.fencing.Sealed = false }, "not sealed"},
		{"another head", func(_ *scene, c cmd) { c.HeadGuid = 1 }, "not sealed"},
		{"no report", unreported(forced, proofLease, keptHead), "not reported"},
		{"none is needed for the final snapshot", unreported(forced, proofAck, keptHead), changesShare},
		{"but for an earlier one", unreported(forced, proofAck, 1), "not reported"},
		{"planned", unreported(planned, proofAck, keptHead), changesShare},
		{"planned, with an earlier snapshot", unreported(planned, proofAck, 1), "needs the final snapshot"},
		{"planned, after a lease", unreported(planned, proofLease, keptHead), "needs the final snapshot"},
	})
	keepsHandles := func(sc *scene) bool { return sc.after().GetFencing().GetFsidEpoch() != 2 }
	endsHandles := func(sc *scene) bool { return !keepsHandles(sc) }
	keep := func(sc *scene, _ cmd) { sc.share.ExtraSpecs[extraspec.FsidOnLossKey] = fsidKeep }
	cleanStop := func(sc *scene, _ cmd) { sc.fencing.Loss.AfterCleanStop = true }
	nothing := func(sc *scene, _ cmd) { sc.fencing.Loss = noLoss() }
	losses := func(stated, unchecked int) func(*scene) bool {
		return func(sc *scene) bool {
			return len(sc.after().GetLosses()) == stated && len(sc.after().GetUncheckedLosses()) == unchecked
		}
	}
	notice := func(id, project string) func(*scene, cmd) {
		return func(sc *scene, c cmd) {
			mutable(sc.own, &sc.s.messages).put(&tarnv1.UserMessage{Id: "taken"})
			c.Notice = &tarnv1.UserMessage{Id: id, ProjectId: sc.share.GetProjectId() + project, ResourceId: "s"}
		}
	}
	isStored := func(id string, want bool) func(*scene) bool {
		return func(sc *scene) bool { m, _ := sc.s.Message(id); return (m.GetResourceId() == "s") == want }
	}
	instance := func(guid uint64, before, after tarnv1.Status) effect[cmd] {
		return effect[cmd]{"an instance is " + after.String(), func(sc *scene, _ cmd) { sc.withSnapshot(guid, before) },
			func(sc *scene) bool { i, _ := sc.s.InstanceOn("snap", "s-r2"); return i.GetStatus() == after }}
	}
	p.effects(t, []effect[cmd]{
		{"a loss ends the file handles", nil, endsHandles},
		{"a planned promotion keeps them", unreported(planned, proofAck, keptHead), keepsHandles},
		{"so does one without a loss", nothing, keepsHandles},
		{"so does one after a clean stop", cleanStop, keepsHandles},
		{"so does a share that asks for it", keep, keepsHandles},
		{"but not in the first version", func(sc *scene, c cmd) { keep(sc, c); sc.s.minVersion = baseVersion }, endsHandles},
		{"a loss is stated", nil, losses(1, 0)},
		{"none was before version 7", func(sc *scene, _ cmd) { sc.s.minVersion = Version7 - 1 }, losses(0, 0)},
		{"none is in a planned promotion", unreported(planned, proofAck, keptHead), losses(0, 0)},
		{"none is if nothing is lost", nothing, losses(0, 0)},
		{"after a clean stop it is unchecked", cleanStop, losses(0, 1)},
		{"its notice is stored", notice("new", ""), isStored("new", true)},
		{"it replaces no message", notice("taken", ""), isStored("taken", false)},
		{"it needs an id", notice("", ""), isStored("", false)},
		{"it goes to no other project", notice("new", "-other"), isStored("new", false)},
		instance(5, tarnv1.Status_STATUS_CREATING, tarnv1.Status_STATUS_ERROR),
		instance(0, tarnv1.Status_STATUS_CREATING, tarnv1.Status_STATUS_CREATING),
		instance(5, available, available),
	})
}
