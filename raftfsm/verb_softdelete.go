package raftfsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// softDeleteShare withdraws all client access to a share and schedules its deletion. The new access
// revision makes the hosts apply this. Data, replicas and rules stay.
func (tx *txn) softDeleteShare(c *raftv1.SoftDeleteShare) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetId())
	want := c.GetExpectedRevision()
	switch {
	case !ok:
		return nil, missing("id", "share", c.GetId())
	case s.GetIsSoftDeleted():
		return s, nil
	case want != 0 && want != s.GetRevision():
		return nil, stale("share", c.GetId(), s.GetRevision(), want)
	case c.GetKeep().AsDuration() <= 0:
		return nil, refuse(InvalidArgument, "keep", "must be positive")
	}
	if st := tx.s.ShareStatus(s); !deletable(st) || beingRemoved(st) {
		return nil, refuseFor(cause.OfStatus(st), "status", "share is %s; delete it softly when it is available", statusWord(st))
	}
	if err := checkUnlocked(tx.s.LocksOfShare(s.GetId())); err != nil {
		return nil, err
	}
	next := changeShare(s)
	next.IsSoftDeleted, next.ScheduledToBeDeletedAt = true, timestamppb.New(tx.now.AsTime().Add(c.GetKeep().AsDuration()))
	next.AccessRevision = tx.s.index
	return tx.saveShare(s, next), nil
}

// restoreShare undoes a soft deletion. It refuses after the scheduled time, when the leader may
// already be deleting parts of the share. It uses the proposer's time, because the state's clock stays
// ahead after a leader with a wrong clock.
func (tx *txn) restoreShare(c *raftv1.RestoreShare) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetId())
	if !ok {
		return nil, missing("id", "share", c.GetId())
	}
	if !s.GetIsSoftDeleted() {
		return s, nil
	}
	end := s.GetScheduledToBeDeletedAt()
	if owner, _ := tx.owner(s); beingRemoved(owner.GetStatus()) || end != nil && !tx.cmd.GetProposedAt().AsTime().Before(end.AsTime()) {
		return nil, refuseFor(cause.Deleted, "status", "the share is being deleted for good; it cannot be restored any more")
	}
	next := changeShare(s)
	next.IsSoftDeleted, next.ScheduledToBeDeletedAt = false, nil
	next.AccessRevision = tx.s.index
	return tx.saveShare(s, next), nil
}

// beingRemoved reports whether a status makes the host remove the replica. That includes
// error_deleting, because the host keeps retrying.
func beingRemoved(st tarnv1.Status) bool {
	return isLeaving(st) || st == tarnv1.Status_STATUS_ERROR_DELETING
}

// checkNotDeleted returns a refusal if the share is soft-deleted.
func checkNotDeleted(field string, s *tarnv1.Share) *Error {
	if !s.GetIsSoftDeleted() {
		return nil
	}
	return refuseFor(cause.Deleted, field, "the share was deleted softly; `tarn share restore %s` brings it back", s.GetId())
}
