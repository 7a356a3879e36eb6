package reconcile

import (
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// stopsAtOnce limits how many shares of one host are stopped for planned promotions at a time. A
	// drained host may own thousands. Clients cannot write to a share from the moment that its stop is
	// committed, so a stop is issued only when the host can carry it out soon.
	stopsAtOnce = 8
	// PreparesAtOnce limits how many promotions a drain prepares per host at a time. Each costs the
	// host a snapshot and a scan for open files every second.
	PreparesAtOnce = 6 * stopsAtOnce
)

// moves counts the planned promotions away from each host, by phase. A promotion that has been in its
// phase for longer than StopTime is not counted, so that it does not hold up the others.
type moves struct{ preparing, stopping map[string]int }

// mayStop reports whether the share's owner may be stopped now under stopsAtOnce. The limit does not
// apply once the preparation has timed out.
func (r *round) mayStop(s *shareFacts) bool {
	owner := s.replica(s.owner())
	return r.countMoves().stopping[owner.GetHostId()] < stopsAtOnce || r.timeUp(s) || raftfsm.IsMember(s.Share)
}

// admitDrain reports whether a drain may begin the share's promotion now, and if so counts it.
// Otherwise it queues the share.
func (r *round) admitDrain(share *tarnv1.Share) bool {
	owner, _ := r.view.Replica(share.GetFencing().GetOwnerReplicaId())
	host, preparing := owner.GetHostId(), r.countMoves().preparing
	if preparing[host] >= PreparesAtOnce {
		r.queued[host] = append(r.queued[host], share.GetId())
		return false
	}
	preparing[host]++
	return true
}

func (r *round) countMoves() *moves {
	if r.moves != nil {
		return r.moves
	}
	r.moves = &moves{map[string]int{}, map[string]int{}}
	for _, share := range r.promotingShares() {
		f := share.GetFencing()
		count, since := r.moves.stopping, f.GetStartedAt()
		if p := f.GetPreparing(); p != nil && !p.GetCancelled() {
			count, since = r.moves.preparing, p.GetSince()
		} else if f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING || f.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_PLANNED {
			continue
		}
		if r.within(since, r.policy.StopTime) && !raftfsm.IsMember(share) {
			owner, _ := r.view.Replica(f.GetOwnerReplicaId())
			count[owner.GetHostId()]++
		}
	}
	return r.moves
}
