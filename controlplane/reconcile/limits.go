package reconcile

import tarnv1 "tarn/proto/tarn/v1"

const (
	// stopsAtOnce is how many shares of one host planned promotions stop at a time. A host that is
	// drained may own thousands. Clients cannot write to a share from the moment that its host was
	// told to stop, so it is told when it can do so soon.
	stopsAtOnce = 8
	// preparesAtOnce is how many promotions a drain prepares at a time. Each costs the host a
	// snapshot and a look for open files every second.
	preparesAtOnce = 6 * stopsAtOnce
)

// moves counts the planned promotions that take shares from each host. One that takes long is not
// counted, so that it holds up no others.
type moves struct{ preparing, stopping map[string]int }

// mayStop reports that the share's owner may be told to stop now. After the preparation's time it
// may in any case.
func (r *round) mayStop(s *shareFacts) bool {
	owner, _ := r.view.Replica(s.owner())
	return r.moving().stopping[owner.GetHostId()] < stopsAtOnce || r.timeUp(s)
}

// admitDrain reports that a drain may begin the share's promotion now, and counts it. Otherwise
// the share is queued.
func (r *round) admitDrain(share *tarnv1.Share) bool {
	owner, _ := r.view.Replica(share.GetFencing().GetOwnerReplicaId())
	host, preparing := owner.GetHostId(), r.moving().preparing
	if preparing[host] >= preparesAtOnce {
		r.queued[host] = append(r.queued[host], share.GetId())
		return false
	}
	preparing[host]++
	return true
}

func (r *round) moving() *moves {
	if r.moves != nil {
		return r.moves
	}
	r.moves = &moves{map[string]int{}, map[string]int{}}
	for _, share := range r.promoting() {
		f := share.GetFencing()
		count, since := r.moves.stopping, f.GetStartedAt()
		if p := f.GetPreparing(); p != nil && !p.GetCancelled() {
			count, since = r.moves.preparing, p.GetSince()
		} else if f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING || f.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_PLANNED {
			continue
		}
		if r.within(since, r.policy.StopTime) {
			owner, _ := r.view.Replica(f.GetOwnerReplicaId())
			count[owner.GetHostId()]++
		}
	}
	return r.moves
}
