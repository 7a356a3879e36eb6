package raftfsm

import (
	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// CheckVerifiable refuses a replica that cannot be compared with a source.
func (s *state) CheckVerifiable(r *tarnv1.Replica) *Error {
	share, _ := s.Share(r.GetShareId())
	if err := s.CheckMethod("VerifyReplica", "id", share); err != nil {
		return err
	}
	switch {
	case share.GetFencing().GetOwnerReplicaId() == r.GetId():
		return refuseFor(cause.ActiveReplica, "id", "the replica is active, and only a copy can be compared with it; `tarn replica verify %s` compares all copies", share.GetId())
	case IsGoing(r):
		return refuseFor(cause.OfStatus(r.GetStatus()), "id", "the replica is %s", statusWord(r.GetStatus()))
	}
	return nil
}

// verifyReplica orders a comparison, unless an order is still open.
func (tx *txn) verifyReplica(c *raftv1.VerifyReplica) (*tarnv1.Replica, *Error) {
	r, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	if err := tx.s.CheckVerifiable(r); err != nil || r.GetVerifyOrderedAt() != nil {
		return r, err
	}
	next := tx.changeReplica(r)
	next.VerifyOrderedAt = tx.now
	tx.putReplica(next)
	return next, nil
}

// storeComparison gives a replica the comparison that its host has reported, and ends the order that this answers.
func storeComparison(next *tarnv1.Replica, c *tarnv1.Comparison) {
	if next.Comparison = c; proto.Size(c) == 0 {
		next.Comparison = nil
	}
	if proto.Equal(c.GetOrder(), next.GetVerifyOrderedAt()) {
		next.VerifyOrderedAt = nil
	}
}
