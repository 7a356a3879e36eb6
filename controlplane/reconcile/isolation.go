package reconcile

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	stopsIsolated  = tarnv1.OnIsolation_ON_ISOLATION_UNSPECIFIED
	servesIsolated = tarnv1.OnIsolation_ON_ISOLATION_SERVE
	standingEnds   = tarnv1.OnIsolation_ON_ISOLATION_ENDING
)

// standingCapability is that of hosts whose agents know standing rights.
const standingCapability = "standing_rights"

// isolation has the log say what the owner of a share does without the control plane.
func (r *round) isolation(s *shareFacts) {
	f := s.fencing
	wanted := extraspec.ServesInIsolation(s.GetExtraSpecs(), r.obs.NoThirdVote) && !r.poolFailoverDue(s)
	if !wanted && !raftfsm.MayStand(s.Share) || !MayBeWritten(s.Share) || r.view.CommandVersion() < raftfsm.Version7 {
		return
	}
	if to := r.nextIsolation(s, wanted); to != f.GetOnIsolation() {
		r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), Isolation: &raftv1.IsolationChange{
			To: to, ExpectedChanges: f.GetIsolationChanges(), ExpectedEpoch: f.GetEpoch(),
		}})
	}
}

// nextIsolation goes one step towards what is wanted. Nothing changes for a silent owner: it
// would not hear of it.
func (r *round) nextIsolation(s *shareFacts, serve bool) tarnv1.OnIsolation {
	is := s.fencing.GetOnIsolation()
	owner, _ := r.view.Replica(s.owner())
	host, _ := r.view.Host(owner.GetHostId())
	able := host.GetCapabilities()[standingCapability] == "true"
	switch {
	case !r.obs.Heard(host.GetId()):
		return is
	case serve && able:
		return servesIsolated
	case is == servesIsolated:
		return standingEnds
	case !able || s.report(s.owner()).GetEndedStanding() == s.fencing.GetIsolationChanges():
		return stopsIsolated
	}
	return is
}

// leaseEnds reports that the owner of a share stops at the end of its lease. After a restore that
// is unknown until the owner is heard of: it may have got a standing right since the backup.
func (r *round) leaseEnds(s *shareFacts) bool {
	owner, _ := r.view.Replica(s.owner())
	host, _ := r.view.Host(owner.GetHostId())
	unknown := host.GetCapabilities()[standingCapability] == "true" && slices.Contains(s.fencing.GetUnheardReplicaIds(), s.owner())
	return !raftfsm.MayStand(s.Share) && !unknown && enforced(r.fenceClass(owner.GetHostId()))
}

// foreignEpoch handles an epoch that this log does not know although it was never restored: two
// servers have each taken over, and the other one has given way. False: that is not the case.
func (r *round) foreignEpoch(s *shareFacts, epoch uint64) bool {
	if !raftfsm.MayStand(s.Share) || r.view.Index() >= raftfsm.RestoredGap {
		return false
	}
	r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), ForeignEpoch: epoch})
	return true
}
