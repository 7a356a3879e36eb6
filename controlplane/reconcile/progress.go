package reconcile

import (
	"cmp"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// stopTimePerMember lengthens the time that the owner of a group may take for a step of all members.
const stopTimePerMember = 300 * time.Millisecond

// progress describes the promotion of a share, or of its whole group.
type progress struct {
	members int
	// moved is when an owner or a target last advanced.
	moved time.Time
}

func (r *round) progressOf(s *shareFacts) progress {
	id := cmp.Or(s.GetGroupId(), s.GetId())
	p, known := r.progress[id]
	if known {
		return p
	}
	group, _ := r.view.Share(id)
	members := r.view.MembersOf(group)
	p.members = len(members)
	for _, m := range append(slices.Clip(members), group) {
		if at := r.lastAdvance(m.GetFencing()); at.After(p.moved) && raftfsm.InPromotion(m, s.fencing.GetOpId()) {
			p.moved = at
		}
	}
	if r.progress != nil {
		r.progress[id] = p
	}
	return p
}

// stalled returns how long no member has advanced in a promotion whose owner has been told to stop.
func (r *round) stalled(s *shareFacts) time.Duration {
	return min(r.obs.Now.Sub(r.progressOf(s).moved), r.obs.Elapsed(s.fencing.GetOpId(), s.fencing.GetStartedAt().AsTime(), r.now))
}

// stopAllowance returns how long such a promotion may stall if its caller has set no limit.
func (r *round) stopAllowance(s *shareFacts) time.Duration {
	return r.policy.StopTime + stopTimePerMember*time.Duration(r.progressOf(s).members)
}

// lastAdvance returns when one share's promotion last advanced. Its target counts only once the owner has stopped,
// since another tool's snapshots may keep arriving from an owner that cannot stop.
func (r *round) lastAdvance(f *tarnv1.Fencing) (at time.Time) {
	owner, _ := r.view.Replica(f.GetOwnerReplicaId())
	if seen := r.obs.Replica(owner); seen != nil && !seen.Report.GetWritable() {
		at = seen.Stepped
	}
	target, _ := r.view.Replica(f.GetTargetReplicaId())
	if seen := r.obs.Replica(target); seen != nil && f.GetFinalGuid() != 0 {
		at = slices.MaxFunc([]time.Time{at, seen.Moved, seen.Stepped}, time.Time.Compare)
	}
	return at
}
