package raftfsm

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// commitProof records, for a forced failover, the proof that the unresponsive owner can no longer
// write, and the report of the data that will be lost.
func (tx *txn) commitProof(c *raftv1.CommitProof) (*tarnv1.Share, *Error) {
	s, err := tx.promotionOf(c.GetShareId(), c.GetOpId(), c.GetEpoch())
	if err != nil {
		return nil, err
	}
	if err := tx.checkProof(s, c); err != nil {
		return nil, err
	}
	next := changeShare(s)
	next.Fencing.Proof, next.Fencing.ProofDetail, next.Fencing.Loss = c.GetProof(), c.GetDetail(), c.GetLoss()
	return tx.saveShare(s, next), nil
}

func (tx *txn) checkProof(s *tarnv1.Share, c *raftv1.CommitProof) *Error {
	f := s.GetFencing()
	ack := tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK
	switch {
	case f.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED:
		return refuseFor(cause.Conflict, "op_id", "a planned promotion is proved by the demotion of its owner only")
	case !f.GetSealed():
		return refuseFor(cause.PromotionRunning, "loss", "the target is not sealed yet, so the loss is not known")
	case c.GetLoss() == nil || c.GetLoss().GetKeptGuid() != f.GetSealedGuid():
		return refuse(InvalidArgument, "loss", "must be reported against the sealed snapshot %#x", f.GetSealedGuid())
	case f.GetProof() == ack && c.GetProof() != ack:
		return refuseFor(cause.Conflict, "proof", "the owner has stopped by its own word, which is the stronger proof")
	}
	if err := tx.checkProofKind(s, c.GetProof()); err != nil {
		return err
	}
	if err := tx.checkLoss(s, c.GetLoss()); err != nil {
		return err
	}
	if err := tx.checkConsent(f, c.GetLoss()); err != nil {
		return err
	}
	return checkSecond(f, c.GetLoss())
}

// checkLoss verifies that the loss report covers every snapshot that is missing on the target. The
// former owner may have reported a snapshot after the leader wrote the loss report. Snapshots reported
// after this commit are rejected by withGUID.
func (tx *txn) checkLoss(s *tarnv1.Share, loss *tarnv1.LossReport) *Error {
	if tx.s.minVersion == baseVersion {
		return nil // nodes of version 1 do not check this
	}
	for snap := range tx.s.SnapshotsOfShare(s.GetId()) {
		if snap.GetDeleting() || snap.GetGuid() == 0 {
			continue
		}
		kept, _ := tx.s.InstanceOn(snap.GetId(), s.GetFencing().GetTargetReplicaId())
		if kept.GetStatus() == tarnv1.Status_STATUS_AVAILABLE || listedAsLost(loss, snap) {
			continue
		}
		return refuse(Aborted, "loss", "snapshot %s is not known to be on the target, and not in the report; write it anew", snap.GetId())
	}
	return nil
}

func listedAsLost(loss *tarnv1.LossReport, snap *tarnv1.Snapshot) bool {
	return slices.ContainsFunc(loss.GetLostSnapshots(), func(l *tarnv1.LostSnapshot) bool {
		return l.GetSnapshotId() == snap.GetId() && l.GetGuid() == snap.GetGuid()
	})
}

func (tx *txn) checkProofKind(s *tarnv1.Share, proof tarnv1.FencingProof) *Error {
	switch proof {
	case tarnv1.FencingProof_FENCING_PROOF_STONITH:
		return nil
	case tarnv1.FencingProof_FENCING_PROOF_OPERATOR_ATTESTED:
		if s.GetFencing().GetAutomatic() || tx.s.minVersion > baseVersion && s.GetFencing().GetAttestation() == "" {
			return refuseFor(cause.NeedsConsent, "proof", "no operator has attested in this promotion that the host is down")
		}
		return nil
	case tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK:
		if s.GetFencing().GetFinalGuid() == 0 {
			return refuseFor(cause.PromotionRunning, "proof", "the owner has not confirmed its demotion")
		}
		return nil
	case tarnv1.FencingProof_FENCING_PROOF_LEASE_EXPIRED:
		return tx.checkLeaseProof(s)
	case tarnv1.FencingProof_FENCING_PROOF_NO_DATASET:
		if tx.s.minVersion >= Version15 {
			return nil
		}
	}
	return refuse(InvalidArgument, "proof", "must be one of demote_ack, lease_expired, stonith, operator_attested")
}

// checkLeaseProof accepts an expired lease as proof only if the owner needs a lease and its host's
// fence class enforces the expiry.
func (tx *txn) checkLeaseProof(s *tarnv1.Share) *Error {
	owner, ok := tx.owner(s)
	if !ok {
		return nil
	}
	h, _ := tx.s.Host(owner.GetHostId())
	if target, _ := tx.s.Replica(s.GetFencing().GetTargetReplicaId()); MayStand(s) || !tx.s.Bound(s, target) {
		return refuseFor(cause.NeedsConsent, "proof", "host %s serves the share without a lease; attest that the host is down instead", h.GetName())
	}
	switch h.GetFenceClass() {
	case tarnv1.FenceClass_FENCE_CLASS_HELPER, tarnv1.FenceClass_FENCE_CLASS_KERNEL, tarnv1.FenceClass_FENCE_CLASS_WATCHDOG:
		return nil
	}
	return refuseFor(cause.NeedsConsent, "proof",
		"nothing on host %s enforces the end of a lease; attest that the host is down instead", h.GetName())
}

// checkConsent refuses a loss that exceeds the operator's consent. The consent may name the snapshot
// to continue from and the longest span of lost writes. It must list each lost snapshot that had been
// replicated.
func (tx *txn) checkConsent(f *tarnv1.Fencing, loss *tarnv1.LossReport) *Error {
	c := f.GetConsent()
	if head := c.GetHeadGuid(); head != 0 && head != f.GetSealedGuid() {
		return refuseFor(cause.NeedsConsent, "consent", "the target would go on from snapshot %#x, the consent is for %#x; promote again with another head_guid, or cancel",
			f.GetSealedGuid(), head)
	}
	for _, lost := range loss.GetLostSnapshots() {
		if lost.GetReplicated() && !slices.Contains(c.GetLostGuids(), lost.GetGuid()) {
			return refuseFor(cause.NeedsConsent, "consent", "snapshot %s (%#x) was on other replicas and would be lost; name it in lost_guids, or cancel",
				lost.GetSnapshotId(), lost.GetGuid())
		}
	}
	if c.GetMaxLoss() == nil || NothingLost(loss) {
		return nil
	}
	age := loss.GetKeptAge().AsDuration()
	if tx.s.minVersion >= Version7 {
		age = LostTime(loss, f.GetStartedAt().AsTime())
	}
	if allowed := c.GetMaxLoss().AsDuration(); age > allowed {
		return refuseFor(cause.NeedsConsent, "consent",
			"%v of writes would be lost, the consent is for %v; promote again with a larger max_loss, or cancel", age, allowed)
	}
	return nil
}

// LostTime returns an upper bound for the span of lost writes: the age of the kept snapshot, minus the
// time for which the former owner had been silent when the promotion was decided.
func LostTime(l *tarnv1.LossReport, decided time.Time) time.Duration {
	age := l.GetKeptAge().AsDuration()
	if l.GetLastContact() != nil {
		age -= max(0, decided.Sub(l.GetLastContact().AsTime()))
	}
	return max(0, age)
}

// NothingLost reports that a promotion by force kept everything.
func NothingLost(l *tarnv1.LossReport) bool {
	return l.GetBound() == "exact" && len(l.GetLostSnapshots()) == 0 && l.GetLastKnownDirtyBytes() == 0
}

// activate completes a promotion. One commit changes the epoch, the owner and every replica's state,
// so that no reader ever sees two active replicas.
func (tx *txn) activate(c *raftv1.Activate) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetShareId())
	if ok && tx.activatedBy(s, c) {
		return s, nil
	}
	s, err := tx.promotionOf(c.GetShareId(), c.GetOpId(), c.GetEpoch())
	if err != nil {
		return nil, err
	}
	if err := checkActivation(s.GetFencing(), c.GetHeadGuid()); err != nil {
		return nil, err
	}
	if _, ok := tx.s.Replica(s.GetFencing().GetTargetReplicaId()); !ok {
		return nil, missing("target_replica_id", "replica", s.GetFencing().GetTargetReplicaId())
	}
	next := tx.transferOwnership(s, c.GetHeadGuid(), c.GetNotice())
	if f := s.GetFencing(); f.GetSealedAhead() {
		next = tx.beginRevert(next, c.GetHeadGuid(), f.GetLoss().GetKeptCreatedAt())
	}
	return next, nil
}

// activatedBy reports whether the same Activate command has already been applied.
func (tx *txn) activatedBy(s *tarnv1.Share, c *raftv1.Activate) bool {
	f := s.GetFencing()
	return !isFencing(s) && c.GetOpId() != "" && f.GetOpId() == c.GetOpId() && f.GetEpoch() == c.GetEpoch()+1 &&
		f.GetProof() != tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
}

func checkActivation(f *tarnv1.Fencing, head uint64) *Error {
	acked := f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK
	switch {
	case head == 0:
		return refuse(InvalidArgument, "head_guid", "must be set")
	case f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED:
		return refuseFor(cause.PromotionRunning, "proof", "nothing proves yet that the former active replica stopped")
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED:
		if !acked || head != f.GetFinalGuid() {
			return refuseFor(cause.NotInSync, "head_guid", "a planned promotion needs the final snapshot %#x on its target, which holds %#x",
				f.GetFinalGuid(), head)
		}
		return nil
	case !f.GetSealed() || head != f.GetSealedGuid():
		return refuseFor(cause.PromotionRunning, "head_guid", "the target is not sealed with snapshot %#x", head)
	case f.GetLoss() == nil && (!acked || head != f.GetFinalGuid()):
		return refuseFor(cause.PromotionRunning, "loss", "the loss is not reported yet")
	}
	return nil
}

func (tx *txn) transferOwnership(s *tarnv1.Share, head uint64, notice *tarnv1.UserMessage) *tarnv1.Share {
	tx.noteDisplacement(s)
	next := changeShare(s)
	f, own := next.GetFencing(), s.GetFencing().GetLoss()
	if tx.s.minVersion >= Version9 {
		f.Loss = tx.s.GroupLoss(s)
	}
	tx.recordLoss(next, notice)
	former, target := f.GetOwnerReplicaId(), f.GetTargetReplicaId()
	f.OwnerReplicaId = target
	bind(f)
	clearProgress(f)
	settle(f)
	tx.nextEpoch(f, head)
	dropDecidedUnknown(f)
	keep := tx.s.minVersion > baseVersion && s.GetExtraSpecs()[extraspec.FsidOnLossKey] == fsidKeep
	if own != nil && !NothingLost(own) && !own.GetAfterCleanStop() && !keep {
		f.FsidEpoch, f.LockHolders = f.GetEpoch(), nil // their files are stale
	}
	// Every host applies the access rules again, because their effect depends on the replica's role.
	next.AccessRevision = tx.s.index
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		tx.saveReplica(r, afterTransfer(next, r, former, head))
	}
	for _, i := range slices.Collect(tx.s.instancesOn(target)) {
		tx.settleInstance(i)
	}
	return tx.saveShare(s, next)
}

func afterTransfer(s *tarnv1.Share, r *tarnv1.Replica, former string, head uint64) *tarnv1.Replica {
	next := proto.CloneOf(r)
	switch r.GetId() {
	case s.GetFencing().GetOwnerReplicaId():
		next.ReplicaState, next.CastRulesToReadonly, next.HeadGuid = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE, false, head
		next.WantedDataset = ""
	case former:
		next.ReplicaState, next.CastRulesToReadonly = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC, readable(s)
	default:
		next.CastRulesToReadonly = readable(s)
	}
	return next
}

// settleInstance marks an instance on the new active replica as failed if its snapshot was taken but
// has not arrived, since it never will. A snapshot that was not taken yet is left for the new active
// replica to take.
func (tx *txn) settleInstance(i *tarnv1.SnapshotInstance) {
	snap, _ := tx.s.Snapshot(i.GetSnapshotId())
	if i.GetStatus() != tarnv1.Status_STATUS_CREATING || snap.GetGuid() == 0 {
		return
	}
	next := proto.CloneOf(i)
	next.Status, next.UpdatedAt = tarnv1.Status_STATUS_ERROR, tx.now
	tx.putInstance(next)
}
