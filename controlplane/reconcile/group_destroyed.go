package reconcile

import (
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A destroyed member sends nothing more and acknowledges no demotion. It cannot leave its group during a promotion.

// Departs reports whether the owner of a member's group has found it destroyed or excluded. report may return nil.
func Departs(v *raftfsm.View, m *tarnv1.Share, report func(*tarnv1.Replica) *tarnv1.ReplicaReport) bool {
	if !raftfsm.IsMember(m) {
		return false
	}
	group, _ := v.Share(m.GetGroupId())
	owner, ok := v.Replica(group.GetFencing().GetOwnerReplicaId())
	if !ok {
		return false
	}
	said := report(owner)
	return said.GetObservedEpoch() == group.GetFencing().GetEpoch() && slices.Contains(said.GetTree().GetDeparted(), m.GetId())
}

// IsDestroyed reports whether an owner's error says that its dataset is gone. One that was only renamed is retried.
func IsDestroyed(e *tarnv1.ReplicaError) bool {
	return e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING && !e.GetRetrying()
}

func (s *shareFacts) isDestroyedMember() bool {
	report := s.report(s.owner())
	missing := report.GetError()
	if missing == nil && report != nil && report.GetHeadGuid() == 0 && s.fenced() { // it has nothing to stop, and reports no error
		missing = s.replica(s.owner()).GetError()
	}
	return raftfsm.IsMember(s.Share) && IsDestroyed(missing)
}

// cannotStop reports whether the owner may be unable to confirm that it has stopped, although its host reports.
func (r *round) cannotStop(s *shareFacts) bool { return r.ownerPoolLost(s) || s.isDestroyedMember() }

// blocksPromotion reports whether a destroyed member stands against a forced promotion while its host reports: the target
// has no data of it, the end of its lease is no proof, or it would take all the others back to its last round.
func (r *round) blocksPromotion(s *shareFacts, target *tarnv1.Replica) bool {
	if !s.isDestroyedMember() || r.ownerSilent(s) {
		return false
	}
	provable := r.leaseEnds(s) && r.leaseProves(s.replica(s.owner()).GetHostId())
	return r.obstacles(s, target)&flawNoData != 0 || !provable || r.view.OneInstant(s.Share)
}

// cancelForDestroyed ends such a promotion, so that the member can leave. A host that has not reported since the request
// may just have failed.
func (r *round) cancelForDestroyed(s *shareFacts) {
	p, host := s.fencing.GetPreparing(), r.obs.Hosts[s.replica(s.owner()).GetHostId()]
	if host != nil && r.obs.Now.Sub(host.At) < r.obs.Elapsed(p.GetOpId(), p.GetSince().AsTime(), r.now) {
		r.cancel(s, p.GetOpId(), p.GetTargetReplicaId(), "its dataset is missing, and it has yet to leave the group", adviceOnTree)
	}
}
