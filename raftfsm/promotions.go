package raftfsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/promotion"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxPromotions bounds the promotions in a share's record; the oldest are dropped.
const maxPromotions = 16

// recordPromotion brings Share.promotions up to date with the fencing state of a share that is about
// to be stored. Only the last entry can be running.
func (tx *txn) recordPromotion(next *tarnv1.Share) {
	if tx.s.minVersion < Version8 {
		return
	}
	f, all := next.GetFencing(), slices.Clone(next.GetPromotions())
	op, target := promotion.Running(f)
	if last := len(all) - 1; last >= 0 && all[last].GetOutcome() == tarnv1.PromotionOutcome_PROMOTION_OUTCOME_RUNNING {
		all[last] = proto.CloneOf(all[last])
		promotion.Advance(all[last], f, tx.now)
		if all[last].GetOpId() == op {
			op = ""
		}
	}
	if op != "" {
		p := &tarnv1.Promotion{OpId: op, ShareId: next.GetId(), FromReplicaId: f.GetOwnerReplicaId(), ToReplicaId: target}
		promotion.Advance(p, f, tx.now)
		all = append(all, p)
	}
	next.Promotions = all[max(0, len(all)-maxPromotions):]
}

// CheckPromotion returns the refusal that a new promotion of the share's replica r would get, or nil.
func (v *View) CheckPromotion(s *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) *Error {
	if _, err := checkPrepared(s, r, c); err != nil {
		return err
	}
	if err := (&txn{s: v.state}).checkPromotable(s, r, c); err != nil {
		return err
	}
	for _, m := range v.MembersOf(s) {
		if err := v.checkMemberPromotion(m, r, c); err != nil {
			err.Message = fmt.Sprintf("member %q: %s", m.GetName(), err.Message)
			return err
		}
	}
	return nil
}

func (v *View) checkMemberPromotion(m *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) *Error {
	target := v.Beside(m, r)
	if !HasData(target) {
		return (&txn{s: v.state}).checkLeftBehind(m, r, c)
	}
	own := proto.CloneOf(c)
	own.ExpectedEpoch = m.GetFencing().GetEpoch()
	return v.CheckPromotion(m, target, own)
}
