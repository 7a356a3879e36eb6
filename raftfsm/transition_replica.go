package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (tx *txn) moveReplica(t *raftv1.ReplicaTransition) bool {
	old, ok := tx.s.Replica(t.GetId())
	if want := t.GetExpectedRevision(); !ok || (want != 0 && want != old.GetRevision()) {
		return false
	}
	s, _ := tx.s.Share(old.GetShareId())
	if t.GetGone() {
		// A failed deletion may still succeed, because the host keeps retrying.
		if st := old.GetStatus(); !isLeaving(st) && st != tarnv1.Status_STATUS_ERROR_DELETING || mirrorNeeds(s, old.GetId()) {
			return false
		}
		tx.removeReplica(old)
		return true
	}
	if !mayMoveStatus(s, old, t.GetStatus()) || !tx.mayMoveState(s, old, t.GetReplicaState()) || !sizeKnown(s, old, t) {
		return false
	}
	next := tx.movedReplica(s, old, t)
	if next.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC &&
		old.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && !tx.mayBeInSync(next) {
		return false
	}
	s = tx.followMove(s, next, t)
	tx.saveReplica(old, next)
	if t.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		s = tx.settleSize(s, next, next.GetAppliedSizeGib())
	}
	tx.passLostCopies(s)
	tx.freeFormerAddresses(next)
	return true
}

// sizeKnown returns false if the transition would make the owner available while the share has no
// size, neither requested nor measured.
func sizeKnown(s *tarnv1.Share, r *tarnv1.Replica, t *raftv1.ReplicaTransition) bool {
	found := max(s.GetSizeGib(), t.GetAppliedSizeGib(), r.GetAppliedSizeGib()) > 0
	return found || s.GetFencing().GetOwnerReplicaId() != r.GetId() || t.GetStatus() != tarnv1.Status_STATUS_AVAILABLE
}

// mayMoveStatus reports whether a host report may set the status to. Reports complete a creation, and
// set or clear errors. They neither start nor cancel a deletion, and do not change the target of a
// running promotion.
func mayMoveStatus(s *tarnv1.Share, r *tarnv1.Replica, to tarnv1.Status) bool {
	target := isFencing(s) && s.GetFencing().GetTargetReplicaId() == r.GetId()
	switch to {
	case tarnv1.Status_STATUS_UNSPECIFIED:
		return true
	case tarnv1.Status_STATUS_AVAILABLE:
		return !isLeaving(r.GetStatus()) && !target
	case tarnv1.Status_STATUS_ERROR:
		return !isLeaving(r.GetStatus()) && !Managing(r.GetStatus()) && !target
	case tarnv1.Status_STATUS_MANAGE_ERROR:
		return r.GetStatus() == tarnv1.Status_STATUS_MANAGE_STARTING
	case tarnv1.Status_STATUS_UNMANAGE_ERROR:
		return Unmanaging(r.GetStatus())
	case tarnv1.Status_STATUS_ERROR_DELETING:
		return r.GetStatus() == tarnv1.Status_STATUS_DELETING
	}
	return false
}

// mayMoveState reports whether a host report may set the replica_state to. A report never makes a
// replica active, and never changes an active one, except in a writable share.
func (tx *txn) mayMoveState(s *tarnv1.Share, r *tarnv1.Replica, to tarnv1.ReplicaState) bool {
	if Mirrored(s) {
		return tx.mayMoveBrick(s, r, to)
	}
	switch to {
	case tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED:
		return true
	case tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC, tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC, tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		return checkSecondary(s, r) == nil && !isLeaving(r.GetStatus())
	}
	return false
}

func (tx *txn) movedReplica(s *tarnv1.Share, old *tarnv1.Replica, t *raftv1.ReplicaTransition) *tarnv1.Replica {
	next := proto.CloneOf(old)
	if t.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED {
		next.ReplicaState = t.GetReplicaState()
	}
	if t.GetStatus() != tarnv1.Status_STATUS_UNSPECIFIED {
		next.Status = t.GetStatus()
	}
	if t.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		tx.becomeAvailable(s, next)
	}
	if t.GetSetExportLocations() {
		next.ExportLocations = tx.mergeExports(old, t.GetExportLocations())
	}
	if t.GetEndManualState() {
		changeReset(next, endManualState)
	}
	next.BehindSince = cmp.Or(next.GetBehindSince(), t.GetBehindSince())
	applyFacts(next, t)
	return next
}

func (tx *txn) becomeAvailable(s *tarnv1.Share, next *tarnv1.Replica) {
	if next.GetLaunchedAt() == nil {
		next.LaunchedAt = tx.now
	}
	if writable(s) && !Mirrored(s) {
		next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	}
}

func applyFacts(next *tarnv1.Replica, t *raftv1.ReplicaTransition) {
	if t.AppliedAccessRevision != nil {
		next.AppliedAccessRevision = t.GetAppliedAccessRevision()
	}
	if t.GetSetRuleErrors() {
		next.RuleErrors = t.GetRuleErrors()
	}
	if t.AppliedSizeGib != nil {
		next.AppliedSizeGib = t.GetAppliedSizeGib()
	}
	removed := func(s *tarnv1.DeletedSnapshot) bool { return slices.Contains(t.GetRemovedSnapshotIds(), s.GetId()) }
	if next.MissedDeletions = slices.DeleteFunc(next.MissedDeletions, removed); MayBeAway(next) {
		next.Offsite.DeletedSnapshots = slices.DeleteFunc(next.Offsite.DeletedSnapshots, removed)
	}
	if t.GetSyncedAt() != nil && MayBeAway(next) {
		next.Offsite.SyncedAt = t.GetSyncedAt()
	}
	if t.GetComparison() != nil {
		storeComparison(next, t.GetComparison())
	}
	if t.Unencrypted != nil {
		next.Unencrypted = t.GetUnencrypted()
	}
	if t.HeadGuid != nil {
		next.HeadGuid, next.HeadCreatedAt = t.GetHeadGuid(), t.GetHeadCreatedAt()
	}
	switch {
	case t.GetError() != nil:
		next.Error = t.GetError()
	case t.GetClearError():
		next.Error = nil
	}
	if t.GetSetDivergentCopies() {
		next.DivergentCopies = t.GetDivergentCopies()
	}
}

// mergeExports returns the reported export locations. One whose path is already known keeps its id and
// creation time.
func (tx *txn) mergeExports(r *tarnv1.Replica, reported []*tarnv1.ExportLocation) []*tarnv1.ExportLocation {
	known := map[string]*tarnv1.ExportLocation{}
	for _, e := range r.GetExportLocations() {
		known[e.GetPath()] = e
	}
	var out []*tarnv1.ExportLocation
	for _, e := range reported {
		next := &tarnv1.ExportLocation{
			Id: e.GetId(), ShareId: r.GetShareId(), ReplicaId: r.GetId(), Path: e.GetPath(),
			Preferred: e.GetPreferred(), IsAdminOnly: e.GetIsAdminOnly(), CreatedAt: tx.now,
		}
		if tx.s.minVersion >= Version7 {
			next.MountOptions = e.MountOptions
		}
		if old, ok := known[e.GetPath()]; ok {
			next.Id, next.CreatedAt, next.UpdatedAt = old.GetId(), old.GetCreatedAt(), old.GetUpdatedAt()
			if old.GetPreferred() != next.GetPreferred() || old.GetIsAdminOnly() != next.GetIsAdminOnly() {
				next.UpdatedAt = tx.now
			}
		}
		out = append(out, next)
	}
	return out
}

// mayBeInSync reports whether the replica is available and has every available snapshot of its share.
func (tx *txn) mayBeInSync(r *tarnv1.Replica) bool {
	if r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
		return false
	}
	for snap := range tx.s.SnapshotsOfShare(r.GetShareId()) {
		if snap.GetDeleting() || MayBeAway(r) || tx.s.measuredStatus(snap) != tarnv1.Status_STATUS_AVAILABLE {
			continue
		}
		i, ok := tx.s.InstanceOn(snap.GetId(), r.GetId())
		if !ok || i.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			return false
		}
	}
	return true
}
