package raftfsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// softDeleteShare takes a share away from its clients: the new access revision makes its
// hosts apply that nobody has access. Everything else of it stays.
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
		return nil, refuse(FailedPrecondition, "status", "share is %s; delete it softly when it is available", statusWord(st))
	}
	if err := checkUnlocked(tx.s.LocksOfShare(s.GetId())); err != nil {
		return nil, err
	}
	next := changeShare(s)
	next.IsSoftDeleted, next.ScheduledToBeDeletedAt = true, timestamppb.New(tx.now.AsTime().Add(c.GetKeep().AsDuration()))
	next.AccessRevision = tx.s.index
	return tx.saveShare(s, next), nil
}

// restoreShare gives a softly deleted share back to its clients, until its time is over: the
// leader may be deleting parts of it then. The time is the proposer's, because that of the state
// stays ahead after a leader with a wrong clock.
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
		return nil, refuse(FailedPrecondition, "status", "the share is being deleted for good; it cannot be restored any more")
	}
	next := changeShare(s)
	next.IsSoftDeleted, next.ScheduledToBeDeletedAt = false, nil
	next.AccessRevision = tx.s.index
	return tx.saveShare(s, next), nil
}

// beingRemoved reports a status in which a host removes the replica. It goes on trying after an error.
func beingRemoved(st tarnv1.Status) bool {
	return leaving(st) || st == tarnv1.Status_STATUS_ERROR_DELETING
}

// checkNotDeleted refuses what only a share in use needs.
func checkNotDeleted(field string, s *tarnv1.Share) *Error {
	if !s.GetIsSoftDeleted() {
		return nil
	}
	return refuse(FailedPrecondition, field, "the share was deleted softly; `tarn share restore %s` brings it back", s.GetId())
}
