package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func isFencing(s *tarnv1.Share) bool {
	return s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING
}

// fsidKeep is the value of tarn:fsid_on_loss that keeps the file system id after a loss or a revert.
const (
	fsidKeep = "keep"
)

// promoteReplica handles a promotion request. With catch_up the promotion is first prepared; otherwise
// it begins at once.
func (tx *txn) promoteReplica(c *raftv1.PromoteReplica, actor string) (*tarnv1.Replica, *Error) {
	r, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	if err := tx.checkPromoteRequest(c); err != nil {
		return nil, err
	}
	s, _ := tx.s.Share(r.GetShareId())
	if s.GetFencing().GetOpId() == c.GetOpId() {
		return tx.promoteAgain(s, r, c, actor)
	}
	if c.GetLastResort() && tx.s.minVersion >= Version7 {
		return nil, refuseFor(cause.Ended, "op_id", "promotion %s is not running", c.GetOpId())
	}
	if done, err := checkPrepared(s, r, c); done || err != nil {
		if done && c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
			tx.consentToPrepared(s, c, actor)
		}
		return r, err
	}
	if err := tx.checkPromotable(s, r, c); err != nil {
		return nil, err
	}
	if c.GetCatchUp() && tx.s.minVersion > baseVersion {
		tx.prepare(s, r, c, actor)
		return r, nil
	}
	return tx.stopOwner(s, r, c, actor), nil
}

// stopOwner begins a promotion. From this commit on no replica may write, until Activate (after a
// proof) or a cancellation commits the next epoch.
func (tx *txn) stopOwner(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica, actor string) *tarnv1.Replica {
	if IsLocalCopy(r) {
		s, r = tx.enlist(s, r)
	}
	next := changeShare(s)
	f := next.GetFencing()
	f.Preparing, f.LockHolders = nil, nil
	f.Epoch = max(highestEpoch(f), f.GetNewerEpoch())
	f.Phase, f.TargetReplicaId, f.OpId, f.Mode = tarnv1.FencingPhase_FENCING_PHASE_FENCING, r.GetId(), c.GetOpId(), c.GetMode()
	f.Proof, f.ProofDetail, f.Loss = tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED, "", nil
	clearProgress(f)
	f.Consent, f.StartedAt = c.GetConsent(), tx.now
	f.Automatic, f.Attestation = c.GetAutomatic(), c.GetAttestation()
	f.QuiesceUntil = tx.promotionDeadline(c)
	tx.askSecond(f, c, actor)
	if c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED && tx.s.minVersion >= Version7 {
		f.Consent = nil // a planned promotion has a consent only from its preparation
		carryConsent(f, preparedPromotion(s))
	}
	tx.saveShare(s, next)
	return tx.setStatus(r, tarnv1.Status_STATUS_REPLICATION_CHANGE)
}

// clearProgress resets the fields of f that belong to a single promotion.
func clearProgress(f *tarnv1.Fencing) {
	f.FinalGuid, f.Consent, f.Sealed, f.SealedGuid, f.Attestation, f.Second, f.QuiesceUntil = 0, nil, false, 0, "", nil, nil
	f.SealedAhead = false
}

func (tx *txn) setStatus(r *tarnv1.Replica, st tarnv1.Status) *tarnv1.Replica {
	next := proto.CloneOf(r)
	next.Status, next.ManualReset = st, nil
	return tx.saveReplica(r, next)
}

func (tx *txn) checkPromoteRequest(c *raftv1.PromoteReplica) *Error {
	if c.GetOpId() == "" {
		return refuse(InvalidArgument, "op_id", "must be set")
	}
	if err := checkWait(c); err != nil && tx.s.minVersion > baseVersion {
		return err
	}
	switch c.GetMode() {
	case tarnv1.PromotionMode_PROMOTION_MODE_PLANNED:
		mayBeAutomatic := c.GetCatchUp() && tx.s.minVersion >= Version15
		if c.GetAutomatic() && !mayBeAutomatic || c.GetAttestation() != "" {
			return refuse(InvalidArgument, "mode", "only a forced promotion is automatic or attested")
		}
		if c.GetLastResort() && tx.s.minVersion >= Version7 {
			return refuse(InvalidArgument, "last_resort", "is for a promotion that somebody has agreed to force")
		}
		return nil
	case tarnv1.PromotionMode_PROMOTION_MODE_FORCED:
		if c.GetCatchUp() && (tx.s.minVersion < Version7 || c.GetAutomatic()) {
			return refuse(InvalidArgument, "catch_up", "a forced promotion waits for nothing of its target")
		}
		if c.GetAutomatic() && c.GetAttestation() != "" {
			return refuse(InvalidArgument, "attestation", "nobody vouches for an automatic failover")
		}
		return nil
	}
	return refuse(InvalidArgument, "mode", "must be planned or forced")
}

// promoteAgain handles a request whose op_id is that of the current or last promotion. Until a proof
// is committed, it may force a planned promotion or change the consent of a forced one.
func (tx *txn) promoteAgain(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica, actor string) (*tarnv1.Replica, *Error) {
	f := s.GetFencing()
	if !isFencing(s) {
		if f.GetOwnerReplicaId() == r.GetId() && f.GetProof() != tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED {
			return r, nil
		}
		return nil, refuseFor(cause.Ended, "op_id", "promotion %s has ended without this replica; begin a new one", c.GetOpId())
	}
	if f.GetTargetReplicaId() != r.GetId() {
		return nil, refuseFor(cause.Conflict, "op_id", "promotion %s is of replica %s", c.GetOpId(), f.GetTargetReplicaId())
	}
	planned := tarnv1.PromotionMode_PROMOTION_MODE_PLANNED
	if f.GetMode() == planned && tx.s.minVersion >= Version7 && c.GetLastResort() {
		return r, tx.forceAsLastResort(s)
	}
	if f.GetMode() == planned && c.GetMode() != planned && c.GetCatchUp() {
		tx.consentToPlanned(s, c, actor)
		return r, nil
	}
	if c.GetMode() == planned {
		if f.GetMode() != planned {
			return nil, refuseFor(cause.Conflict, "mode", "promotion %s is forced already; cancel it first", c.GetOpId())
		}
		return r, nil
	}
	if f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK && f.GetMode() == planned {
		return nil, refuseFor(cause.Conflict, "mode", "the former active replica has stopped without loss; let the planned promotion finish")
	}
	if c.GetAutomatic() || c.GetLastResort() {
		return r, nil
	}
	if f.GetMode() != planned && f.GetConsent().GetNewest() != c.GetConsent().GetNewest() { // some members may be sealed
		return nil, refuseFor(cause.Conflict, "consent.newest", "promotion %s has chosen its states already; cancel it first", c.GetOpId())
	}
	if f.GetSecond() != nil && f.GetMode() == c.GetMode() && tx.sameConsent(f, c) {
		tx.recordSecondConsent(s, actor)
		return r, nil
	}
	next := changeShare(s)
	tx.askSecond(next.GetFencing(), c, actor)
	next.Fencing.Mode, next.Fencing.Consent = c.GetMode(), c.GetConsent()
	// An operator who repeats an automatic failover turns it into a manual one.
	next.Fencing.Automatic = false
	if c.GetAttestation() != "" {
		next.Fencing.Attestation = c.GetAttestation()
	}
	tx.saveShare(s, next)
	return r, nil
}

func (tx *txn) checkPromotable(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) *Error {
	f := s.GetFencing()
	switch {
	case s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED:
		return refuseFor(cause.Unsupported, "id", "the share is not replicated")
	case IsOffsite(r):
		return refuseFor(cause.Unsupported, "id", "an off-site replica is never promoted; `tarn offsite recover` brings a lost share back from it")
	case isFencing(s):
		return refuseFor(cause.PromotionRunning, "id", "promotion %s of replica %s is running; wait or cancel it first",
			f.GetOpId(), f.GetTargetReplicaId())
	case f.GetOwnerReplicaId() == r.GetId() || r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
		return refuseFor(cause.ActiveReplica, "id", "replica %s is active already", r.GetId())
	case writable(s):
		return refuseFor(cause.Unsupported, "id", "every available replica of a writable share is active by itself")
	case c.GetExpectedEpoch() != f.GetEpoch():
		return refuse(Aborted, "expected_epoch", "the share is at epoch %d, not %d; read it again and retry",
			f.GetEpoch(), c.GetExpectedEpoch())
	// A forced promotion that was prepared arrives here in planned mode.
	case isReverting(s) && preparedPromotion(s) == nil && c.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED:
		return refuseFor(cause.Busy, "id", "the share is being reverted to a snapshot; promote the replica when it is available")
	case Unsettled(s) && (c.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED || c.GetAutomatic()):
		return refuseFor(cause.NeedsDecision, "id", "the state was restored from a backup, and what the share's replicas hold is not settled: `tarn share show` says what to do")
	case c.GetAutomatic() && s.GetExtraSpecs()[extraspec.AutoFailoverKey] == "":
		return refuseFor(cause.Unsupported, "automatic", "the share's type has no %s", extraspec.AutoFailoverKey)
	}
	// A forced promotion may target a host that is just coming back up.
	planned := c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED
	if h, _ := tx.s.Host(r.GetHostId()); planned && tx.s.minVersion > baseVersion && h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
		return refuseFor(cause.HostDown, "id", "the host of replica %s is down, so that it cannot take over; nothing was stopped: promote another replica", r.GetId())
	}
	if why := tx.s.ReplicaUnreachable(s, r); why != "" && planned && preparedPromotion(s) == nil {
		return refuseFor(cause.NoPlace, "id", "clients would not reach replica %s: %s; nothing was stopped: correct that, or promote another replica", r.GetId(), why)
	}
	return checkTarget(r, c.GetAllowOutOfSync())
}

func checkTarget(r *tarnv1.Replica, allow bool) *Error {
	st := ShownStatus(r)
	if st != tarnv1.Status_STATUS_AVAILABLE && (!allow || st != tarnv1.Status_STATUS_ERROR) {
		return refuseFor(cause.OfStatus(st), "status", "replica %s is %s; promote it when it is available", r.GetId(), statusWord(st))
	}
	if ShownState(r) != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && !allow {
		reason := cause.NotInSync
		if ShownState(r) == tarnv1.ReplicaState_REPLICA_STATE_ERROR {
			reason = cause.Failed
		}
		return refuseFor(reason, "replica_state",
			"replica %s is %s; wait until it is in_sync, or let an operator promote it", r.GetId(), stateWord(ShownState(r)))
	}
	return nil
}

// cancelPromotion returns the share to its owner under the next epoch, which voids everything issued
// for the promotion. A planned promotion may be cancelled even after its owner has stopped, because
// the owner still has all data. So may a forced one whose owner reappeared and stopped, as long as no
// loss is committed. With any other proof, or a committed loss, the promotion must complete.
func (tx *txn) cancelPromotion(c *raftv1.CancelPromotion) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", c.GetShareId())
	}
	f := s.GetFencing()
	if p := f.GetPreparing(); p != nil && p.GetOpId() == c.GetOpId() {
		if err := tx.checkUnforced(c, p.GetConsent()); err != nil && !p.GetCancelled() {
			return nil, err
		}
		return tx.cancelPreparation(s), nil
	}
	none := tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
	if c.GetOpId() == "" || f.GetOpId() != c.GetOpId() {
		return nil, refuseFor(cause.Ended, "op_id", "promotion %q is not running on the share", c.GetOpId())
	}
	if !isFencing(s) {
		if f.GetProof() == none {
			return s, nil
		}
		return nil, refuseFor(cause.Ended, "op_id", "promotion %s is complete; promote the former active replica to go back", c.GetOpId())
	}
	planned := f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED
	if c.GetUnlessForced() && !planned && !f.GetAutomatic() {
		return nil, refuseFor(cause.Conflict, "unless_forced", "somebody has forced promotion %s", f.GetOpId())
	}
	if err := tx.checkUnforced(c, f.GetConsent()); err != nil && planned {
		return nil, err
	}
	if f.GetProof() != none && !planned && !tx.ownerLostNothing(f) {
		return nil, refuseFor(cause.Conflict, "op_id", "the former active replica has stopped for good in epoch %d; the promotion can only go on", f.GetEpoch())
	}
	return tx.returnToOwner(s), nil
}

// ownerLostNothing reports whether the owner has acknowledged its demotion and no loss is committed.
func (tx *txn) ownerLostNothing(f *tarnv1.Fencing) bool {
	return tx.s.minVersion > baseVersion && f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK && f.GetLoss() == nil
}

func (tx *txn) returnToOwner(s *tarnv1.Share) *tarnv1.Share {
	target, _ := tx.s.Replica(s.GetFencing().GetTargetReplicaId())
	if target.GetStatus() == tarnv1.Status_STATUS_REPLICATION_CHANGE {
		tx.setStatus(target, tarnv1.Status_STATUS_AVAILABLE)
	}
	owner, _ := tx.owner(s)
	next := changeShare(s)
	next.Fencing.Proof = tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
	clearProgress(next.GetFencing())
	base := owner.GetHeadGuid()
	if l := s.GetFencing().GetLineage(); isReverting(s) {
		base = l[len(l)-1].GetBaseGuid() // the owner may have set its newest snapshot aside
	}
	tx.nextEpoch(next.GetFencing(), base)
	return tx.saveShare(s, next)
}

// maxLineage bounds the epochs in a share's lineage; the oldest are dropped. A replica that missed
// more epochs is still compared with its source by snapshots.
const maxLineage = 256

// nextEpoch makes f's owner active under the next epoch, continuing from base.
func (tx *txn) nextEpoch(f *tarnv1.Fencing, base uint64) {
	f.Epoch = highestEpoch(f) + 1
	f.Phase, f.TargetReplicaId = tarnv1.FencingPhase_FENCING_PHASE_ACTIVE, ""
	f.Lineage = append(f.Lineage, &tarnv1.LineageEntry{
		Epoch: f.GetEpoch(), OwnerReplicaId: f.GetOwnerReplicaId(), BaseGuid: base, At: tx.now,
	})
	if n := len(f.GetLineage()); n > maxLineage && tx.s.minVersion > baseVersion {
		f.Lineage = slices.Clone(f.GetLineage()[n-maxLineage:])
	}
}

// promotionOf returns the share if promotion op is running on it under epoch, and a refusal otherwise.
func (tx *txn) promotionOf(shareID, op string, epoch uint64) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(shareID)
	if !ok {
		return nil, missing("share_id", "share", shareID)
	}
	f := s.GetFencing()
	switch {
	case !isFencing(s) || op == "" || f.GetOpId() != op:
		return nil, refuseFor(cause.Ended, "op_id", "promotion %q is not running on the share", op)
	case f.GetEpoch() != epoch:
		return nil, refuse(Aborted, "epoch", "the share is at epoch %d, not %d", f.GetEpoch(), epoch)
	}
	return s, nil
}

// commitDemotion records the owner's acknowledgement that it has stopped, and its final snapshot. If
// this arrives during a forced failover, the loss can be determined exactly from then on.
func (tx *txn) commitDemotion(c *raftv1.CommitDemotion) (*tarnv1.Share, *Error) {
	s, err := tx.promotionOf(c.GetShareId(), c.GetOpId(), c.GetEpoch())
	if err != nil {
		return nil, err
	}
	f := s.GetFencing()
	if c.GetFinalGuid() == 0 {
		return nil, refuse(InvalidArgument, "final_guid", "must be set")
	}
	if f.GetFinalGuid() != 0 {
		if f.GetFinalGuid() != c.GetFinalGuid() {
			return nil, refuseFor(cause.Conflict, "final_guid", "the demotion ended with another snapshot")
		}
		return s, nil
	}
	next := changeShare(s)
	next.Fencing.Proof, next.Fencing.ProofDetail = tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK, ""
	next.Fencing.FinalGuid, next.Fencing.Loss = c.GetFinalGuid(), nil
	if tx.s.minVersion >= Version15 {
		next.Fencing.LockHolders = c.GetLockHolders()
	}
	if owner, ok := tx.owner(s); ok {
		head := proto.CloneOf(owner)
		head.HeadGuid, head.HeadCreatedAt = c.GetFinalGuid(), c.GetFinalCreatedAt()
		tx.saveReplica(owner, head)
	}
	return tx.saveShare(s, next), nil
}

// commitSeal records that the target of a forced failover accepts no more streams, and its newest
// snapshot.
func (tx *txn) commitSeal(c *raftv1.CommitSeal) (*tarnv1.Share, *Error) {
	s, err := tx.promotionOf(c.GetShareId(), c.GetOpId(), c.GetEpoch())
	if err != nil {
		return nil, err
	}
	f := s.GetFencing()
	switch {
	case f.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED:
		return nil, refuseFor(cause.Conflict, "op_id", "only a forced failover seals its target")
	case c.GetHeadGuid() == 0:
		return nil, refuse(InvalidArgument, "head_guid", "must be set: a replica without any snapshot cannot take over")
	case f.GetSealed() && f.GetSealedGuid() != c.GetHeadGuid():
		return nil, refuseFor(cause.Conflict, "head_guid", "the target is sealed with another snapshot")
	}
	next := changeShare(s)
	next.Fencing.Sealed, next.Fencing.SealedGuid, next.Fencing.SealedAhead = true, c.GetHeadGuid(), c.GetAhead()
	if target, ok := tx.s.Replica(f.GetTargetReplicaId()); ok {
		head := proto.CloneOf(target)
		head.HeadGuid, head.HeadCreatedAt = c.GetHeadGuid(), c.GetHeadCreatedAt()
		tx.saveReplica(target, head)
	}
	return tx.saveShare(s, next), nil
}
