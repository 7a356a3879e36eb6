package raftfsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// From Version8 on, a status or state that an operator sets is stored beside the measured one. API
// responses and the preconditions of requests use the operator's value. Hosts and the leader use the
// measured value, so a reset neither stops replication nor deletes data.

// CanBeCopied reports whether a new replica could follow r.
func CanBeCopied(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && ShownStatus(r) == tarnv1.Status_STATUS_AVAILABLE
}

// ShownStatus returns the status that an operator has set for a replica, or else the measured one.
func ShownStatus(r *tarnv1.Replica) tarnv1.Status {
	if !atRest(r.GetStatus()) {
		return r.GetStatus()
	}
	return cmp.Or(r.GetManualReset().GetStatus(), r.GetStatus())
}

// atRest reports whether a status means that no deletion, promotion or adoption of the replica is
// running.
func atRest(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_CREATING, tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT, tarnv1.Status_STATUS_AVAILABLE, tarnv1.Status_STATUS_ERROR:
		return true
	}
	return false
}

// hostDestroys reports that a host destroys a replica with this measured status.
func hostDestroys(st tarnv1.Status) bool {
	return st == tarnv1.Status_STATUS_DELETING || st == tarnv1.Status_STATUS_ERROR_DELETING
}

// ShownState returns the worse of the measured replica_state and the one that an operator has set.
func ShownState(r *tarnv1.Replica) tarnv1.ReplicaState {
	return max(r.GetReplicaState(), r.GetManualReset().GetReplicaState())
}

// changeReset applies edit to the manually set values of r, which must be an unpublished clone.
func changeReset(r *tarnv1.Replica, edit func(*tarnv1.ManualReset)) {
	r.ManualReset = cmp.Or(r.GetManualReset(), &tarnv1.ManualReset{})
	if edit(r.GetManualReset()); proto.Size(r.GetManualReset()) == 0 {
		r.ManualReset = nil
	}
}

func endManualState(m *tarnv1.ManualReset) { m.ReplicaState, m.ReplicaStateUntil = 0, nil }

// resetStatus sets the status of r, an unpublished clone. The measured status changes if to is
// available or the replica is not atRest; otherwise to is stored as the operator's value.
func (tx *txn) resetStatus(r *tarnv1.Replica, to tarnv1.Status) {
	if tx.s.minVersion < Version8 || to == tarnv1.Status_STATUS_AVAILABLE || !atRest(r.GetStatus()) {
		r.Status, to = to, tarnv1.Status_STATUS_UNSPECIFIED
	}
	changeReset(r, func(m *tarnv1.ManualReset) { m.Status = to })
}

// resetState sets the replica_state of r, an unpublished clone of a secondary. From Version8 on,
// in_sync only clears an earlier reset.
func (tx *txn) resetState(r *tarnv1.Replica, c *raftv1.ResetReplicaState) {
	switch {
	case tx.s.minVersion < Version8:
		r.ReplicaState = c.GetReplicaState()
	case c.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:
		changeReset(r, endManualState)
	default:
		changeReset(r, func(m *tarnv1.ManualReset) {
			m.ReplicaState, m.ReplicaStateUntil = c.GetReplicaState(), timestamppb.New(tx.now.AsTime().Add(c.GetHold().AsDuration()))
		})
	}
}

// resetShareStatus is an operator's correction. It sets the status of the share's representative
// replica. A reset to available also ends a stuck resize or revert.
func (tx *txn) resetShareStatus(c *raftv1.ResetShareStatus) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetId())
	if !ok {
		return nil, missing("id", "share", c.GetId())
	}
	chosen := tx.s.representative(s)
	if err := tx.checkResetStatus(s, chosen, c.GetStatus()); err != nil {
		return nil, err
	}
	if c.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		next := changeShare(s)
		if isReverting(s) {
			if isFencing(s) || Unsettled(s) {
				return nil, refuseFor(cause.NeedsDecision, "id", "the share's active replica is not settled: `tarn share show` says what to do")
			}
			tx.nextEpoch(next.GetFencing(), 0) // the owner continues with its current data
		}
		next.ResizeStatus, next.PendingSizeGib = tarnv1.Status_STATUS_AVAILABLE, 0
		s = tx.saveShare(s, next)
	}
	r := tx.changeReplica(chosen)
	tx.resetStatus(r, c.GetStatus())
	tx.putReplica(r)
	return s, nil
}

// checkResetStatus allows the statuses that Manila allows.
func (tx *txn) checkResetStatus(s *tarnv1.Share, r *tarnv1.Replica, to tarnv1.Status) *Error {
	if r == nil {
		return refuseFor(cause.Conflict, "id", "share has no replica whose status could be reset")
	}
	if !tx.resettable(to) {
		return refuse(InvalidArgument, "status",
			"cannot be reset to %s; allowed are available, error, creating, error_deleting, migrating, migrating_to, server_migrating",
			statusWord(to))
	}
	if s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING && s.GetFencing().GetTargetReplicaId() == r.GetId() {
		return refuseFor(cause.PromotionRunning, "status", "replica %s is being promoted; cancel the promotion first", r.GetId())
	}
	if Mirrored(s) && hostDestroys(r.GetStatus()) && !hostDestroys(to) {
		return refuseFor(cause.Deleted, "status", "replica %s has left its writable share, and cannot come back; only error_deleting is allowed", r.GetId())
	}
	if r.GetStatus() == tarnv1.Status_STATUS_DELETING && to != r.GetStatus() && to != tarnv1.Status_STATUS_ERROR && to != tarnv1.Status_STATUS_ERROR_DELETING {
		return refuseFor(cause.Deleted, "status", "replica %s is being deleted, its data may be gone; only error and error_deleting are allowed", r.GetId())
	}
	if Managing(r.GetStatus()) || Unmanaging(r.GetStatus()) {
		return refuseFor(cause.OfStatus(r.GetStatus()), "status", "replica %s is %s; wait for it, or unmanage it", r.GetId(), statusWord(r.GetStatus()))
	}
	if tx.s.minVersion >= Version8 && hostDestroys(to) && !hostDestroys(r.GetStatus()) && !atRest(r.GetStatus()) {
		return refuseFor(cause.WouldLoseData, "status", "replica %s is %s, and its host would destroy it; reset it to available or error first", r.GetId(), statusWord(r.GetStatus()))
	}
	return nil
}

func (tx *txn) resettable(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_DELETING:
		return tx.s.minVersion >= Version8 // in older versions hosts would have destroyed the replica
	case tarnv1.Status_STATUS_AVAILABLE, tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_CREATING,
		tarnv1.Status_STATUS_ERROR_DELETING, tarnv1.Status_STATUS_MIGRATING, tarnv1.Status_STATUS_MIGRATING_TO,
		tarnv1.Status_STATUS_SERVER_MIGRATING:
		return true
	}
	return false
}

func (tx *txn) resetReplicaStatus(c *raftv1.ResetReplicaStatus) (*tarnv1.Replica, *Error) {
	r, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	s, _ := tx.s.Share(r.GetShareId())
	if err := tx.checkResetStatus(s, r, c.GetStatus()); err != nil {
		return nil, err
	}
	next := proto.CloneOf(r)
	tx.resetStatus(next, c.GetStatus())
	return tx.saveReplica(r, next), nil
}

func (tx *txn) resetReplicaState(c *raftv1.ResetReplicaState) (*tarnv1.Replica, *Error) {
	r, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	switch c.GetReplicaState() {
	case tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
		return nil, refuseFor(cause.Unsupported, "replica_state", "cannot be reset to active; promote the replica instead")
	case tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC, tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC, tarnv1.ReplicaState_REPLICA_STATE_ERROR:
	default:
		return nil, refuse(InvalidArgument, "replica_state", "must be one of in_sync, out_of_sync, error")
	}
	s, _ := tx.s.Share(r.GetShareId())
	if err := checkSecondary(s, r); err != nil {
		return nil, err
	}
	next := proto.CloneOf(r)
	tx.resetState(next, c)
	if c.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && !tx.mayBeInSync(next) {
		return nil, refuseFor(cause.NotInSync, "replica_state",
			"cannot be in_sync before the replica is available and holds every available snapshot; resync it instead")
	}
	return tx.saveReplica(r, next), nil
}

func checkSecondary(s *tarnv1.Share, r *tarnv1.Replica) *Error {
	if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		return refuseFor(cause.Unsupported, "id", "the share is not replicated; it has no replica_state")
	}
	switch {
	case r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && s.GetFencing().GetOwnerReplicaId() != r.GetId():
		return nil
	case Mirrored(s):
		return refuseFor(cause.Unsupported, "replica_state", "the state of this replica of a writable share cannot be reset; it follows the reports of the hosts")
	}
	return refuseFor(cause.ActiveReplica, "replica_state", "the state of the active replica cannot be reset; promote another replica first")
}

// resetSnapshotStatus is an operator's correction of a snapshot's status. A reset to available, or any
// reset below Version8, changes the instance on the active replica.
func (tx *txn) resetSnapshotStatus(c *raftv1.ResetSnapshotStatus) (*tarnv1.Snapshot, *Error) {
	snap, ok := tx.s.Snapshot(c.GetId())
	if !ok {
		return nil, missing("id", "snapshot", c.GetId())
	}
	to := c.GetStatus()
	s, _ := tx.s.Share(snap.GetShareId())
	i, found := tx.s.InstanceOn(snap.GetId(), s.GetFencing().GetOwnerReplicaId())
	switch {
	case Mirrored(s) && to == tarnv1.Status_STATUS_AVAILABLE && tx.s.mirroredStatus(snap) != to:
		return nil, refuseFor(cause.NoSuchState, "status", "no replica has the snapshot; delete it and take another")
	case !tx.resettable(to):
		return nil, refuse(InvalidArgument, "status", "cannot be reset to %s", statusWord(to))
	case snap.GetDeleting():
		return nil, refuseFor(cause.Deleted, "id", "the snapshot is being deleted; force the deletion instead")
	case !found && !Mirrored(s):
		return nil, refuseFor(cause.NoSuchState, "id", "the snapshot has no instance on the active replica")
	case to == tarnv1.Status_STATUS_AVAILABLE && snap.GetGuid() == 0:
		return nil, refuseFor(cause.NoSuchState, "status", "the snapshot was never taken; delete it and take another")
	}
	changed := proto.CloneOf(snap)
	changed.UpdatedAt, changed.ManualStatus = tx.now, to
	if Mirrored(s) && to == tarnv1.Status_STATUS_AVAILABLE {
		changed.ManualStatus = tarnv1.Status_STATUS_UNSPECIFIED
	} else if tx.s.minVersion < Version8 || to == tarnv1.Status_STATUS_AVAILABLE {
		next := proto.CloneOf(i)
		next.Status, next.UpdatedAt, changed.ManualStatus = to, tx.now, tarnv1.Status_STATUS_UNSPECIFIED
		tx.putInstance(next)
	}
	tx.putSnapshot(changed)
	return changed, nil
}
