package raftfsm

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A planned promotion is prepared before it begins: the owner goes
// on taking writes until its target has caught up, so that they are refused for no longer
// than the last snapshot takes. Nothing is issued to anybody for it, so it needs no epoch
// of its own, and cancelling it is no more than forgetting it.

// preparing is the promotion that is being prepared; nil if there is none.
func preparing(s *tarnv1.Share) *tarnv1.Preparation {
	if p := s.GetFencing().GetPreparing(); !p.GetCancelled() {
		return p
	}
	return nil
}

// checkPrepared says if a promotion has been prepared already, and whether what is being
// prepared stands in the way. A forced one takes the place of any.
func checkPrepared(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) (done bool, err *Error) {
	p := s.GetFencing().GetPreparing()
	planned := c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED
	switch {
	case p == nil || fencing(s):
		return false, nil
	case p.GetOpId() != c.GetOpId() && !p.GetCancelled() && planned:
		return false, refuse(FailedPrecondition, "id", "promotion %s of replica %s is running, which catches up first; wait or cancel it",
			p.GetOpId(), p.GetTargetReplicaId())
	case p.GetOpId() != c.GetOpId():
		return false, nil
	case p.GetCancelled():
		return false, refuse(FailedPrecondition, "op_id", "promotion %s was cancelled; begin a new one", c.GetOpId())
	case p.GetTargetReplicaId() != r.GetId():
		return false, refuse(FailedPrecondition, "op_id", "promotion %s is of replica %s", c.GetOpId(), p.GetTargetReplicaId())
	}
	if planned && !c.GetCatchUp() && awaitsSecond(p) {
		return false, refuse(FailedPrecondition, "op_id", "promotion %s waits for a second person to agree to it", c.GetOpId())
	}
	return c.GetCatchUp(), nil
}

func (tx *txn) prepare(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica, actor string) {
	next := changeShare(s)
	p := &tarnv1.Preparation{
		TargetReplicaId: r.GetId(), OpId: c.GetOpId(), Since: tx.now, AllowOutOfSync: c.GetAllowOutOfSync(), Until: tx.until(c),
	}
	if c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
		p.Consent, p.Attestation, p.Second = tx.agreed(p, c, actor)
		p.Until = tx.untilSecond(p)
	}
	next.Fencing.Preparing = p
	tx.saveShare(s, next)
}

// Beginning returns the command that stops the owner for the promotion that a share has
// prepared. wait is how long the owner may take, and may be nil.
func (s *state) Beginning(share *tarnv1.Share, wait *durationpb.Duration) *raftv1.Command {
	if s.minVersion < Version7 {
		return &raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: atOnce(share, wait)}}
	}
	return &raftv1.Command{Verb: &raftv1.Command_BeginPromotion{BeginPromotion: &raftv1.BeginPromotion{
		ShareId: share.GetId(), OpId: preparing(share).GetOpId(), Wait: wait,
	}}}
}

// atOnce is the prepared promotion as a request that does not catch up first.
func atOnce(s *tarnv1.Share, wait *durationpb.Duration) *raftv1.PromoteReplica {
	p := preparing(s)
	return &raftv1.PromoteReplica{
		Id: p.GetTargetReplicaId(), OpId: p.GetOpId(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_PLANNED,
		ExpectedEpoch: s.GetFencing().GetEpoch(), AllowOutOfSync: p.GetAllowOutOfSync(), Wait: wait,
	}
}

// beginPromotion stops the owner for the prepared promotion, and for no other. The rules of a
// request are checked again, because the share has gone on meanwhile.
func (tx *txn) beginPromotion(c *raftv1.BeginPromotion) (*tarnv1.Replica, *Error) {
	s, ok := tx.s.Share(c.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", c.GetShareId())
	}
	if f := s.GetFencing(); fencing(s) && f.GetOpId() == c.GetOpId() {
		target, _ := tx.s.Replica(f.GetTargetReplicaId())
		return target, nil // a repetition
	}
	if p := preparing(s); p == nil || p.GetOpId() != c.GetOpId() {
		return nil, refuse(FailedPrecondition, "op_id", "promotion %q is not being prepared on the share", c.GetOpId())
	}
	return tx.promoteReplica(atOnce(s, c.GetWait()), "")
}

// longestWait is how long a planned promotion may be given.
const longestWait = time.Hour

// checkWait holds what a planned promotion was given to its bounds.
func checkWait(c *raftv1.PromoteReplica) *Error {
	wait := c.GetWait()
	switch {
	case wait == nil:
		return nil
	case c.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_PLANNED:
		return refuse(InvalidArgument, "wait", "a forced promotion waits for a proof, not for a time")
	case !wait.IsValid() || wait.AsDuration() <= 0 || wait.AsDuration() > longestWait:
		return refuse(InvalidArgument, "wait", "must be above 0 and %s at most", longestWait)
	}
	return nil
}

// until is when a planned promotion is taken back by the command's own words; nil for never.
func (tx *txn) until(c *raftv1.PromoteReplica) *timestamppb.Timestamp {
	if c.GetWait() == nil || tx.s.minVersion == baseVersion {
		return nil
	}
	return timestamppb.New(tx.now.AsTime().Add(c.GetWait().AsDuration()))
}

func (tx *txn) cancelPreparation(s *tarnv1.Share) *tarnv1.Share {
	if preparing(s) == nil {
		return s
	}
	next := changeShare(s)
	next.Fencing.Preparing.Cancelled = true
	return tx.saveShare(s, next)
}

// shownReplica is the status that a replica is seen with: the target of a promotion that
// is being prepared is one that is being promoted.
func shownReplica(s *tarnv1.Share, r *tarnv1.Replica) tarnv1.Status {
	if p := preparing(s); p != nil && p.GetTargetReplicaId() == r.GetId() && r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		return tarnv1.Status_STATUS_REPLICATION_CHANGE
	}
	return ShownStatus(r)
}
