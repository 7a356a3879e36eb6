package raftfsm

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (tx *txn) revertShare(c *raftv1.RevertShare) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetId())
	if !ok {
		return nil, missing("id", "share", c.GetId())
	}
	if c.GetGuid() != 0 {
		return tx.revertToState(s, c)
	}
	snap, ok := tx.s.Snapshot(c.GetSnapshotId())
	if !ok || snap.GetShareId() != s.GetId() {
		return nil, missing("snapshot_id", "snapshot of the share", c.GetSnapshotId())
	}
	if revertsTo(s, snap.GetGuid()) {
		return s, nil
	}
	if err := tx.checkRevert(s); err != nil {
		return nil, err
	}
	if err := tx.checkRevertTo(s, snap); err != nil {
		return nil, err
	}
	return tx.beginRevert(s, snap.GetGuid(), nil), nil
}

// beginRevert starts a new epoch of the same owner, based on the snapshot with the GUID. As after a
// loss, the file system id changes, so that no client keeps using cached data from after the snapshot.
func (tx *txn) beginRevert(s *tarnv1.Share, guid uint64, takenAt *timestamppb.Timestamp) *tarnv1.Share {
	next := changeShare(s)
	f := next.GetFencing()
	tx.nextEpoch(f, guid)
	entry := f.GetLineage()[len(f.GetLineage())-1]
	entry.Reverted, entry.BaseTakenAt = true, takenAt
	if tx.s.minVersion >= Version9 {
		f.FormerFsidEpoch = f.GetFsidEpoch()
	}
	if s.GetExtraSpecs()[extraspec.FsidOnLossKey] != fsidKeep {
		f.FsidEpoch = f.GetEpoch()
	}
	next.ResizeStatus, next.AccessRevision = tarnv1.Status_STATUS_REVERTING, tx.s.index
	return tx.saveShare(s, next)
}

// isReverting reports whether a revert of the share is in progress.
func isReverting(s *tarnv1.Share) bool {
	return s.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING
}

// revertsTo reports whether a revert to the snapshot with the GUID is in progress.
func revertsTo(s *tarnv1.Share, guid uint64) bool {
	l := s.GetFencing().GetLineage()
	return revertNeeds(s, guid) && l[len(l)-1].GetReverted()
}

// revertNeeds reports that an unfinished revert needs the snapshot, also after a cancelled promotion.
func revertNeeds(s *tarnv1.Share, guid uint64) bool {
	l := s.GetFencing().GetLineage()
	return isReverting(s) && len(l) > 0 && l[len(l)-1].GetBaseGuid() == guid
}

// checkRevert returns a refusal if the share cannot be reverted now, regardless of the snapshot.
func (tx *txn) checkRevert(s *tarnv1.Share) *Error {
	owner, _ := tx.owner(s)
	h, _ := tx.s.Host(owner.GetHostId())
	st := tx.s.ShareStatus(s)
	switch {
	case Mirrored(s):
		return tx.s.CheckMethod("RevertShare", "id", s)
	case !s.GetRevertToSnapshotSupport():
		return refuseFor(cause.Unsupported, "id", "the share has no %s; an operator can give it that: tarn share set %s --spec %s=true", extraspec.RevertKey, cmp.Or(s.GetGroupId(), s.GetId()), extraspec.RevertKey)
	case s.GetIsSoftDeleted():
		return checkNotDeleted("id", s)
	case isFencing(s) || preparedPromotion(s) != nil:
		return refuseFor(cause.PromotionRunning, "id", "a promotion of the share is running; wait or cancel it first")
	case Unsettled(s):
		return refuseFor(cause.NeedsDecision, "id", "the state was restored from a backup, and what the share's replicas hold is not settled: `tarn share show` says what to do")
	case st != tarnv1.Status_STATUS_AVAILABLE:
		return refuseFor(cause.OfStatus(st), "status", "share is %s; revert it when it is available", statusWord(st))
	case h.GetCapabilities()[extraspec.RevertKey] != "true":
		return refuseFor(cause.NeedsUpgrade, "id", "the agent of the share's active replica cannot revert shares; upgrade tarn on its host")
	}
	return nil
}

// checkRevertTo returns a refusal if the share cannot be reverted to this snapshot. Clones in progress
// are refused because their streams would delay the revert while no client is served.
func (tx *txn) checkRevertTo(s *tarnv1.Share, snap *tarnv1.Snapshot) *Error {
	for other := range tx.s.SnapshotsOfShare(s.GetId()) {
		if err := tx.checkNotCloning("snapshot_id", other); err != nil {
			return err
		}
		if !other.GetDeleting() && isNewer(other, snap) {
			return refuseFor(cause.HasSnapshots, "snapshot_id", "snapshot %s is later, and a share goes back to its latest one only; delete the later ones first, or make a share from this one", other.GetId())
		}
	}
	on, _ := tx.s.InstanceOn(snap.GetId(), s.GetFencing().GetOwnerReplicaId())
	switch {
	case snap.GetDeleting():
		return refuseFor(cause.Deleted, "snapshot_id", "the snapshot is being deleted")
	case snap.GetGuid() == 0 || on.GetStatus() != tarnv1.Status_STATUS_AVAILABLE:
		return refuseFor(cause.OfStatus(on.GetStatus()), "snapshot_id", "the snapshot is %s on the active replica; wait until it is available there", statusWord(on.GetStatus()))
	case snap.GetManualStatus() != 0:
		return refuseFor(cause.Failed, "snapshot_id", "the snapshot was set to %s; reset it to available first", statusWord(snap.GetManualStatus()))
	case snap.GetSizeGib() > s.GetSizeGib():
		return refuseFor(cause.Conflict, "snapshot_id", "the snapshot is of %d GiB, the share has %d; extend it first: tarn share extend %s %d", snap.GetSizeGib(), s.GetSizeGib(), s.GetId(), snap.GetSizeGib())
	}
	return nil
}

// isNewer reports whether snapshot a has newer data than b, of the same share. Snapshots that tarn
// took are ordered by their creation in the log; an adopted one has only the time when it was taken.
func isNewer(a, b *tarnv1.Snapshot) bool {
	if a.GetManagedFrom() != "" || b.GetManagedFrom() != "" {
		return compareTime(a.GetTakenAt(), b.GetTakenAt()) > 0
	}
	if c := compareTime(a.GetCreatedAt(), b.GetCreatedAt()); c != 0 {
		return c > 0
	}
	return a.GetId() > b.GetId()
}

// finishRevert completes or cancels a revert, after which the share is served again.
func (tx *txn) finishRevert(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	if !ok || !isReverting(s) || isFencing(s) || s.GetFencing().GetEpoch() != t.GetRevertedEpoch() {
		return false
	}
	if t.GetCancelRevert() {
		tx.cancelRevert(s)
		return true
	}
	next := changeShare(s)
	next.ResizeStatus = tarnv1.Status_STATUS_AVAILABLE
	tx.saveShare(s, next)
	return true
}
