package raftfsm

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The leader adds a spare while a copy is lost, and a second copy while it moves one. Such an extra replica is tarn's
// own choice, so it counts for no quota and keeps no share from being deleted.

// IsExtra reports whether a replica is a spare, or the new copy of a move that is not complete.
func IsExtra(r *tarnv1.Replica) bool { return r.GetSpareFor() != "" || r.GetMovesFrom() != "" }

// charged returns the number of a share's replicas that count for its quota.
func (s *state) charged(shareID string) (n int64) {
	for r := range s.replicasOf(shareID) {
		n += charge(r)
	}
	return n
}

func charge(r *tarnv1.Replica) int64 {
	if IsExtra(r) {
		return 0
	}
	return 1
}

// checkMove refuses the new copy of a move if the old one has gone, has become active, or is being moved already.
func (tx *txn) checkMove(s *tarnv1.Share, asked *tarnv1.Replica) *Error {
	from := asked.GetMovesFrom()
	if from == "" {
		return nil
	}
	old, _ := tx.s.Replica(from)
	moving := slices.ContainsFunc(tx.s.ReplicasOfShare(s.GetId()), func(r *tarnv1.Replica) bool { return r.GetMovesFrom() == from && !IsGoing(r) })
	if old.GetShareId() != s.GetId() || IsGoing(old) || moving || from == s.GetFencing().GetOwnerReplicaId() {
		return refuse(Aborted, "moves_from", "replica %s has changed since its move was planned", from)
	}
	return nil
}

// CheckPlace returns the refusal that a further replica of a share would get for the name of its dataset, or nil.
func (v *View) CheckPlace(s *tarnv1.Share, h *tarnv1.Host, pool string) *Error {
	tx, asked := &txn{s: v.state}, &tarnv1.Replica{Pool: pool}
	if err := tx.checkPlace(asked, s, h); err != nil {
		return err
	}
	return tx.checkTree(asked, s, h)
}

// settleExtras runs when the replica gone has been removed. It ends the move from that one, and makes a spare an
// ordinary replica if the share has too few of those. Without tarn:replicas it is to have as many as before.
func (tx *txn) settleExtras(s *tarnv1.Share, gone *tarnv1.Replica) {
	ordinary := 0
	var spare *tarnv1.Replica
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		if r.GetMovesFrom() == gone.GetId() {
			next := proto.CloneOf(r)
			next.MovesFrom = ""
			r = tx.saveReplica(r, next)
		}
		switch {
		case MayBeAway(r) || IsGoing(r):
		case !IsExtra(r):
			ordinary++
		case r.GetSpareFor() == gone.GetId(), r.GetSpareFor() != "" && spare == nil:
			spare = r
		}
	}
	if spare != nil && (ordinary < max(WantedReplicas(s), 1) || WantedReplicas(s) == 0 && spare.GetSpareFor() == gone.GetId() && !IsExtra(gone)) {
		next := proto.CloneOf(spare)
		next.SpareFor = ""
		tx.saveReplica(spare, next)
	}
}

// noteDisplacement keeps track of the replicas to which a share may fail back. It runs before the share's promotion
// ends. A share that returns forgets the later stops on its way, and one that a person moves elsewhere forgets all.
func (tx *txn) noteDisplacement(s *tarnv1.Share) {
	if tx.s.minVersion < Version11 || IsMember(s) {
		return
	}
	f := s.GetFencing()
	former, _ := tx.owner(s)
	host, _ := tx.s.Host(former.GetHostId())
	target, _ := tx.s.Replica(f.GetTargetReplicaId())
	returns := target.GetDisplacedInEpoch() > 0
	displaced := f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED || f.GetConsent() != nil || host.GetEvacuated()
	chosen := !returns && !displaced && host.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		epoch := r.GetDisplacedInEpoch()
		if chosen || returns && epoch >= target.GetDisplacedInEpoch() {
			epoch = 0
		} else if displaced && !returns && r.GetId() == former.GetId() {
			epoch = f.GetEpoch()
		}
		if epoch != r.GetDisplacedInEpoch() {
			next := proto.CloneOf(r)
			next.DisplacedInEpoch = epoch
			tx.saveReplica(r, next)
		}
	}
}

func (tx *txn) setHostEvacuated(c *raftv1.SetHostEvacuated) (*tarnv1.Host, *Error) {
	old, err := atRevision("host", tx.s.Host, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.Evacuated, next.EvacuationEnds = c.GetEvacuated(), c.GetEnds()
	return tx.saveHost(old, next), nil
}

func (tx *txn) queuePromotions(c *raftv1.QueuePromotions) *Error {
	for _, id := range slices.Sorted(maps.Keys(c.GetPromotions())) {
		r, ok := tx.s.Replica(id)
		if !ok || c.GetExpectedOpId() != "" && c.GetExpectedOpId() != r.GetQueuedPromotion().GetOpId() {
			continue
		}
		next := proto.CloneOf(r)
		if next.QueuedPromotion = c.GetPromotions()[id]; next.GetQueuedPromotion().GetOpId() == "" {
			next.QueuedPromotion = nil
		}
		tx.saveReplica(r, next)
	}
	return nil
}
