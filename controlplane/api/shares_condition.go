package api

import (
	"cmp"
	"time"

	"tarn/controlplane/gate"
	"tarn/internal/condition"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// worstFirst returns a share's position by condition and name, and adds its condition to counts. The
// order ignores the lag and treats neutral as good, so that shares keep their places.
func (c *core) worstFirst(v *raftfsm.View, who gate.Caller, serving func(*tarnv1.Share) *tarnv1.Serving, counts map[tarnv1.Condition]int32) func(*tarnv1.Share) gate.Cursor {
	var copies []condition.Replica
	return func(s *tarnv1.Share) gate.Cursor {
		copies = copies[:0]
		for _, r := range v.ReplicasOfShare(s.GetId()) {
			if r.GetId() != s.GetFencing().GetOwnerReplicaId() {
				copies = append(copies, c.shownReplica(v, who, s, r))
			}
		}
		share := condition.Share{Record: s, Status: v.ShareStatus(s), Serving: serving(s).GetState()}
		worst := share.Served().Condition
		if who.MayWrite(s.GetProjectId()) { // the replicas of another project's public share are hidden
			worst = share.Worst(copies)
		}
		counts[worst]++
		return gate.Cursor{Number: -int64(max(worst, tarnv1.Condition_CONDITION_NEUTRAL)), Text: cmp.Or(s.GetName(), s.GetId()), ID: s.GetId()}
	}
}

// shownReplica returns the derived fields of a replica of share. It clones only that of a group.
func (c *core) shownReplica(v *raftfsm.View, who gate.Caller, share *tarnv1.Share, r *tarnv1.Replica) condition.Replica {
	if share.GetTree() != nil {
		return condition.ReplicaOf(c.replicaWithObservation(v, who, r))
	}
	return condition.Replica{Record: r, Status: raftfsm.ShownReplicaStatus(share, r), State: raftfsm.ShownState(r), Observed: c.observation(v, who, r, time.Now())}
}
