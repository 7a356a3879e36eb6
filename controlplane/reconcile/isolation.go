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

// updateIsolation adds a transition if the share's on_isolation has to change. That field sets whether
// the owner keeps serving when it is cut off from the control plane.
func (r *round) updateIsolation(s *shareFacts) {
	f := s.fencing
	wanted := extraspec.ServesInIsolation(s.GetExtraSpecs(), r.obs.NoThirdVote) && !r.poolFailoverDue(s) && !raftfsm.Mirrored(s.Share) && !raftfsm.IsBackup(s.Share)
	if !wanted && !raftfsm.MayStand(s.Share) || !MayBeWritten(s.Share) {
		return
	}
	if to := r.nextIsolation(s, wanted); to != f.GetOnIsolation() {
		r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), Isolation: &raftv1.IsolationChange{
			To: to, ExpectedChanges: f.GetIsolationChanges(), ExpectedEpoch: f.GetEpoch(),
		}})
	}
}

// nextIsolation returns the next value of on_isolation on the way to the wanted one. It keeps the
// value while the owner is silent, because the owner would not learn of a change.
func (r *round) nextIsolation(s *shareFacts, serve bool) tarnv1.OnIsolation {
	is := s.fencing.GetOnIsolation()
	owner := s.replica(s.owner())
	switch {
	case !r.obs.Heard(owner.GetHostId()):
		return is
	case serve:
		return servesIsolated
	case is == servesIsolated:
		return standingEnds
	case s.report(s.owner()).GetEndedStanding() == s.fencing.GetIsolationChanges():
		return stopsIsolated
	}
	return is
}

// leaseEnds reports whether the owner of a share is certain to stop when its lease expires. After a
// restore that is unknown until the owner reports, since it may have got a standing right after the
// backup.
func (r *round) leaseEnds(s *shareFacts) bool {
	owner := s.replica(s.owner())
	unknown := slices.Contains(s.fencing.GetUnheardReplicaIds(), s.owner())
	return !raftfsm.MayStand(s.Share) && !unknown && r.targetBound(s) && enforced(r.fenceClass(owner.GetHostId()))
}

// passForeignEpoch handles a reported epoch that this log does not know although it was never
// restored: each of two servers took over, and the other one has yielded. It returns false if the
// share is not in that situation.
func (r *round) passForeignEpoch(s *shareFacts, epoch uint64) bool {
	if !raftfsm.MayStand(s.Share) || r.view.Index() >= raftfsm.RestoredGap {
		return false
	}
	r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), ForeignEpoch: epoch})
	return true
}

// targetHasTakenOver reports whether a discarded log has completed the running promotion. Its target has stopped
// serving, and refuses the seal. A share without a standing right can be affected, too: a lost pool ends that right.
func (r *round) targetHasTakenOver(s *shareFacts) bool {
	said := s.report(s.fencing.GetTargetReplicaId())
	wasActive := said.GetObservedRole() == tarnv1.Role_ROLE_ACTIVE && said.GetObservedEpoch() > s.fencing.GetEpoch()
	discarded := raftfsm.MayStand(s.Share) || !r.view.Restored() && r.revocable(s)
	return discarded && !s.fencing.GetSealed() && wasActive && !said.GetWritable()
}

// leaveDiscardedEpoch moves a share past the epochs that a discarded log has used. A cancelled promotion can leave it
// among them. Without a gap in the lineage, the other log's owner would take this log's for rolled back.
func (r *round) leaveDiscardedEpoch(s *shareFacts) {
	epoch := s.fencing.GetEpoch()
	for _, l := range s.GetLosses() {
		if used := l.GetReport().GetEpochFrom(); l.GetDiscarded() && used >= epoch && !s.fenced() && !raftfsm.Unsettled(s.Share) {
			r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), ForeignEpoch: max(used, epoch+1)})
			return
		}
	}
}
