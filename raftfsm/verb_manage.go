package raftfsm

import (
	"slices"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Managing reports whether a status means that a replica's dataset is being adopted, or that the
// adoption failed.
func Managing(st tarnv1.Status) bool {
	return st == tarnv1.Status_STATUS_MANAGE_STARTING || st == tarnv1.Status_STATUS_MANAGE_ERROR
}

// Unmanaging reports whether a status means that a dataset is being released from tarn. That cannot be
// cancelled.
func Unmanaging(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_UNMANAGE_STARTING, tarnv1.Status_STATUS_UNMANAGE_ERROR,
		tarnv1.Status_STATUS_MANAGE_ERROR_UNMANAGE_STARTING:
		return true
	}
	return false
}

// isLeaving reports whether a status means that a replica is being deleted or unmanaged.
func isLeaving(st tarnv1.Status) bool {
	return st == tarnv1.Status_STATUS_DELETING || Unmanaging(st)
}

// checkManaged refuses to adopt a dataset that another replica is adopting or releasing. After an
// adoption the dataset has another name, and its former name may be reused.
func (tx *txn) checkManaged(asked *tarnv1.Replica, s *tarnv1.Share, h *tarnv1.Host) *Error {
	from := asked.GetManagedFrom()
	if from == "" {
		return nil
	}
	if !isBelow(from, asked.GetPool()) && !isWholePool(asked, s) {
		return refuse(InvalidArgument, "managed_from", "%q is no dataset below pool %q", from, asked.GetPool())
	}
	for r := range tx.s.ReplicasOnHost(h.GetId()) {
		if r.GetManagedFrom() == from && (Managing(r.GetStatus()) || Unmanaging(r.GetStatus())) {
			return refuse(AlreadyExists, "managed_from", "dataset %s of host %s is %s as replica %s; wait for that",
				from, h.GetName(), statusWord(r.GetStatus()), r.GetId())
		}
	}
	return nil
}

// sameManaged reports whether a replica of the share was adopted from the dataset from, as a retried
// request would name it. An empty from matches any replica.
func (s *state) sameManaged(shareID, from string) bool {
	for r := range s.replicasOf(shareID) {
		if from == "" || r.GetManagedFrom() == from {
			return true
		}
	}
	return false
}

// unmanageShare marks the share's only replica for release from tarn. The record is deleted when its
// host has confirmed.
func (tx *txn) unmanageShare(c *raftv1.UnmanageShare) (*tarnv1.Share, *Error) {
	s, err := atRevision("share", tx.s.Share, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	if err := tx.checkUnmanageable(s); err != nil {
		return nil, err
	}
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		tx.markUnmanaging(r)
	}
	return s, nil
}

// checkUnmanageable applies Manila's preconditions for unmanaging a share.
func (tx *txn) checkUnmanageable(s *tarnv1.Share) *Error {
	if Mirrored(s) {
		return tx.s.CheckMethod("UnmanageShare", "id", s)
	}
	if err := checkUnlocked(tx.s.LocksOfShare(s.GetId())); err != nil {
		return err
	}
	if n := tx.s.countReplicas(s.GetId()); n > 1 {
		return refuseFor(cause.HasReplicas, "id", "share has replicas, %d in all; delete or unmanage all but the active one first", n)
	}
	if snap, has := first(tx.s.SnapshotsOfShare(s.GetId())); has {
		return refuseFor(cause.HasSnapshots, "id", "share has snapshots, %s for one; delete or unmanage them first", snap.GetId())
	}
	if isFencing(s) {
		return refuseFor(cause.PromotionRunning, "id", "a promotion of the share is running; wait or cancel it first")
	}
	switch st := tx.s.ShareStatus(s); {
	case st == tarnv1.Status_STATUS_DELETING || st == tarnv1.Status_STATUS_ERROR_DELETING:
		return refuseFor(cause.Deleted, "status", "share is %s; its data may be gone already", statusWord(st))
	case !deletable(st) && !Managing(st) && !Unmanaging(st):
		return refuseFor(cause.OfStatus(st), "status", "share is %s; wait until it is available", statusWord(st))
	}
	return nil
}

func (tx *txn) unmanageReplica(c *raftv1.UnmanageReplica) (*tarnv1.Replica, *Error) {
	r, err := atRevision("replica", tx.s.Replica, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	s, _ := tx.s.Share(r.GetShareId())
	f := s.GetFencing()
	switch {
	case Mirrored(s):
		return nil, tx.s.CheckMethod("UnmanageReplica", "id", s)
	case f.GetOwnerReplicaId() == r.GetId():
		return nil, refuseFor(cause.ActiveReplica, "id", "this is the active replica; unmanage the share, or promote another replica first")
	case isFencing(s) && f.GetTargetReplicaId() == r.GetId():
		return nil, refuseFor(cause.PromotionRunning, "id", "the replica is being promoted; wait or cancel the promotion first")
	case tx.s.minVersion >= Version14 && f.GetRecoveringFrom() == r.GetId():
		return nil, refuseFor(cause.Busy, "id", "the share is being recovered from this replica; wait for the recovery")
	case r.GetStatus() == tarnv1.Status_STATUS_DELETING || r.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING:
		return nil, refuseFor(cause.Deleted, "status", "the replica is being deleted; its data may be gone already")
	case tx.s.countReplicas(s.GetId()) <= WantedReplicas(s):
		return nil, refuseFor(cause.Conflict, "id", "tarn:replicas would make it anew; first run: tarn share set %s --unset-spec tarn:replicas", s.GetId())
	}
	return tx.markUnmanaging(r), nil
}

func (tx *txn) markUnmanaging(r *tarnv1.Replica) *tarnv1.Replica {
	if IsOffsite(r) { // its dataset becomes an orphan
		tx.removeReplica(r)
		return r
	}
	next := tx.changeReplica(r)
	switch st := r.GetStatus(); {
	case st == tarnv1.Status_STATUS_UNMANAGE_STARTING || st == tarnv1.Status_STATUS_MANAGE_ERROR_UNMANAGE_STARTING:
		return r
	case st == tarnv1.Status_STATUS_MANAGE_ERROR:
		next.Status = tarnv1.Status_STATUS_MANAGE_ERROR_UNMANAGE_STARTING
	default:
		next.Status = tarnv1.Status_STATUS_UNMANAGE_STARTING
	}
	tx.putReplica(next)
	return next
}

// settleSize gives a share that was adopted without a size the measured size of its dataset. As in
// Manila, quotas are not checked, because the data exist already.
func (tx *txn) settleSize(s *tarnv1.Share, r *tarnv1.Replica, size int64) *tarnv1.Share {
	if s.GetSizeGib() != 0 || s.GetFencing().GetOwnerReplicaId() != r.GetId() {
		return s
	}
	next := changeShare(s)
	next.SizeGib = size
	return tx.saveShare(s, next)
}

// EndsWithHost reports whether a share ends when the host of its replica r leaves the cluster. A share whose
// promotion has begun goes on, and so does a writable one, whose other replicas need no promotion.
func EndsWithHost(s *tarnv1.Share, r *tarnv1.Replica) bool {
	return s.GetFencing().GetOwnerReplicaId() == r.GetId() && !isFencing(s) && !Mirrored(s)
}

// endHostShares forgets the shares that end with a host. Their other replicas become orphans.
func (tx *txn) endHostShares(c *raftv1.EndHostShares) *Error {
	for _, r := range slices.Collect(tx.s.ReplicasOnHost(c.GetHostId())) {
		if s, _ := tx.s.Share(r.GetShareId()); EndsWithHost(s, r) {
			tx.removeReplica(r)
		}
	}
	return nil
}
