package raftfsm

import (
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The losses of forced promotions stay in the share's record until a user acknowledges them, or purges
// the divergent copy that holds the lost data, or until the former owner has returned without such data.

// maxLosses bounds the losses in a share's record; the oldest are dropped.
const maxLosses = 16

// recordLoss adds the loss of the promotion that is completing to next, and stores notice as a user
// message.
func (tx *txn) recordLoss(next *tarnv1.Share, notice *tarnv1.UserMessage) {
	f := next.GetFencing()
	if tx.s.minVersion < Version7 || f.GetLoss() == nil || NothingLost(f.GetLoss()) {
		return
	}
	appendLoss(next, &tarnv1.Loss{
		At: tx.now, Report: f.GetLoss(), ReplicaId: f.GetOwnerReplicaId(), Reason: f.GetConsent().GetReason(),
	})
	if _, taken := tx.s.Message(notice.GetId()); !taken && notice.GetId() != "" && notice.GetProjectId() == next.GetProjectId() {
		tx.storeMessage(notice)
	}
}

func appendLoss(next *tarnv1.Share, l *tarnv1.Loss) {
	next.Losses = append(next.Losses, l)
	next.Losses = next.Losses[max(0, len(next.Losses)-maxLosses):]
}

func (tx *txn) acknowledgeLoss(c *raftv1.AcknowledgeLoss) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetShareId())
	switch {
	case !ok:
		return nil, missing("share_id", "share", c.GetShareId())
	case c.GetEpoch() == 0:
		return nil, refuse(InvalidArgument, "epoch", "must be that of the newest loss that was seen")
	}
	return tx.forgetLosses(s, func(l *tarnv1.Loss) bool { return l.GetReport().GetEpochTo() <= c.GetEpoch() }), nil
}

func (tx *txn) voidLoss(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	return ok && tx.forgetLosses(s, func(l *tarnv1.Loss) bool { return l.GetReport().GetEpochTo() == t.GetVoidLossEpoch() }) != s
}

// MembersLost reports whether a member of a group still has its part of the group's loss l.
func (v *View) MembersLost(group *tarnv1.Share, l *tarnv1.Loss) bool {
	return slices.ContainsFunc(v.MembersOf(group), func(m *tarnv1.Share) bool { return hasLossAt(m, l) })
}

// IsCertain reports whether a loss is known to be one. Until its former owner is back, there may have been no writes.
func (v *View) IsCertain(s *tarnv1.Share, l *tarnv1.Loss) bool {
	r, _ := v.Replica(l.GetReplicaId())
	return l.GetReport().GetBound() == "exact" || len(l.GetReport().GetLostSnapshots()) > 0 || copyHolding(r, l) != nil ||
		slices.ContainsFunc(v.MembersOf(s), func(m *tarnv1.Share) bool {
			return slices.ContainsFunc(m.GetLosses(), func(own *tarnv1.Loss) bool { return compareTime(own.GetAt(), l.GetAt()) == 0 && v.IsCertain(m, own) })
		})
}

func (tx *txn) forgetLosses(s *tarnv1.Share, seen func(*tarnv1.Loss) bool) *tarnv1.Share {
	if !slices.ContainsFunc(s.GetLosses(), seen) {
		return s
	}
	next := changeShare(s)
	if next.Losses = slices.DeleteFunc(next.GetLosses(), seen); len(next.GetLosses()) == 0 {
		next.Losses = nil
	}
	return tx.saveShare(s, next)
}

// forgetPurgedLoss removes the loss whose divergent copy the order has destroyed. It matches by
// replica and epoch, because the replica may already have stopped listing the copy.
func (tx *txn) forgetPurgedLoss(o *tarnv1.PurgeOrder) {
	s, ok := tx.s.Share(o.GetShareId())
	if !ok || o.GetEpoch() == 0 {
		return
	}
	tx.forgetLosses(s, func(l *tarnv1.Loss) bool {
		return l.GetReplicaId() == o.GetReplicaId() && l.GetReport().GetEpochFrom() == o.GetEpoch()
	})
}

// copyHolding returns the divergent copy of r that contains the data of a loss; nil if there is none.
func copyHolding(r *tarnv1.Replica, l *tarnv1.Loss) *tarnv1.DivergentCopy {
	if r.GetId() != l.GetReplicaId() {
		return nil
	}
	for _, d := range r.GetDivergentCopies() {
		if HoldsLoss(d, l) {
			return d
		}
	}
	return nil
}

// HoldsLoss reports whether a divergent copy of the replica of a loss has lost data. The epochs of a discarded log are not
// in the lineage, so a host may name an earlier one. Its time tells then, which has whole seconds.
func HoldsLoss(d *tarnv1.DivergentCopy, l *tarnv1.Loss) bool {
	if l.GetDiscarded() && d.GetCreatedAt().GetSeconds() >= l.GetReport().GetKeptCreatedAt().GetSeconds() {
		return true
	}
	return d.GetEpoch() == l.GetReport().GetEpochFrom()
}
