package reconcile

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/observe"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// updatePledging adds a transition if the list of a share's pledging replicas is outdated, or has been confirmed.
func (r *round) updatePledging(s *shareFacts) {
	if !raftfsm.MayUsePledges(s.Share) || s.report(s.owner()) == nil || !r.obs.Heard(s.replica(s.owner()).GetHostId()) {
		return
	}
	p, wanted, wait := s.fencing.GetPledging(), r.pledgers(s), r.policy.Wait(r.view)
	change := &raftv1.PledgingChange{ExpectedEpoch: s.fencing.GetEpoch(), ExpectedVersion: p.GetVersion()}
	outdated := !slices.Equal(wanted, p.GetReplicaIds()) || len(wanted) > 1 && p.GetWait().AsDuration() < wait
	switch {
	case r.newlyConfirmed(s):
	case outdated && MayBeWritten(s.Share) && !r.view.Leaves(s.Share):
		change.To = &tarnv1.Pledging{Version: r.ids(), ReplicaIds: wanted, Wait: durationpb.New(wait)}
	default:
		return
	}
	r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), Pledging: change})
}

// pledgers returns the list that a share should have. It is empty if the share keeps to the leader's grants.
func (r *round) pledgers(s *shareFacts) (ids []string) {
	owner := s.replica(s.owner())
	if s.GetExtraSpecs()[extraspec.OnIsolationKey] != "" || !raftfsm.HasData(owner) {
		return nil
	}
	localElsewhere := false
	for _, rep := range s.replicas {
		switch {
		case raftfsm.IsOffsite(rep) || raftfsm.IsGoing(rep):
		case r.ownerPoolLost(s) && raftfsm.IsLocalCopy(rep): // only a lease can make way for it
			return nil
		case raftfsm.IsLocalCopy(rep):
			localElsewhere = localElsewhere || rep.GetHostId() != owner.GetHostId()
		case raftfsm.HasData(rep):
			ids = append(ids, rep.GetId())
		}
	}
	if len(ids) > 1 && r.obs.NoThirdVote || len(ids) == 1 && localElsewhere {
		return nil
	}
	slices.Sort(ids)
	return ids
}

// newlyConfirmed reports whether the owner has no right from an earlier list, which the state does not say yet.
func (r *round) newlyConfirmed(s *shareFacts) bool {
	p := s.fencing.GetPledging()
	if p == nil || len(p.GetReplicaIds()) > 0 && slices.Equal(p.GetReplicaIds(), p.GetBoundIds()) {
		return false
	}
	said := s.report(s.owner()).GetPledge()
	if p.GetVersion() == "" {
		return said != nil && len(said.GetVersions()) == 0
	}
	return slices.Equal(said.GetVersions(), []string{p.GetVersion()})
}

// targetBound reports whether the target of the share's promotion, if there is one, is bound.
func (r *round) targetBound(s *shareFacts) bool {
	id := s.fencing.GetTargetReplicaId()
	if p := s.fencing.GetPreparing(); !s.fenced() && !p.GetCancelled() {
		id = p.GetTargetReplicaId()
	}
	return id == "" || r.view.Bound(s.Share, s.replica(id))
}

// pledgeReport returns the last report on the replica that pledges for rep, or nil if the share uses no pledges.
func (r *round) pledgeReport(s *shareFacts, rep *tarnv1.Replica) *observe.ReplicaSeen {
	pledged := r.view.Pledged(s.Share)
	if pledged.GetFencing().GetPledging() == nil {
		return nil
	}
	if beside := r.view.Beside(pledged, rep); beside != nil {
		return r.obs.Replica(beside)
	}
	return nil
}

// pledgesEnded reports whether the target of a forced promotion is sealed, and its last pledge has ended.
func (r *round) pledgesEnded(s *shareFacts) bool {
	f := r.view.Pledged(s.Share).GetFencing()
	if f.GetPledging() == nil || s.fencing.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
		return true
	}
	seen := r.pledgeReport(s, s.replica(s.fencing.GetTargetReplicaId()))
	return seen != nil && acknowledges(seen.Report.GetSealAck(), f) && seen.Report.GetPledge().GetEnded()
}

// copiesHearOwner reports whether the owner tells one of its copies that it serves the share.
func (r *round) copiesHearOwner(s *shareFacts) bool {
	return slices.ContainsFunc(s.replicas, func(rep *tarnv1.Replica) bool {
		seen := r.pledgeReport(s, rep)
		return seen != nil && !seen.Stale && r.obs.Heard(rep.GetHostId()) && seen.Report.GetPledge().GetOwnerServes()
	})
}

// lastContact returns the later of the leader's last contact with the owner, and the last pledge of rep.
func (r *round) lastContact(s *shareFacts, rep *tarnv1.Replica, heard time.Time) time.Time {
	if !r.view.Bound(s.Share, rep) {
		return r.obs.Now // the owner needs no pledge of it
	}
	if pledged := r.lastPledge(s, rep); pledged.After(heard) {
		return pledged
	}
	return heard
}

// lastPledge returns the zero time if rep has data that are newer than all its pledges.
func (r *round) lastPledge(s *shareFacts, rep *tarnv1.Replica) time.Time {
	if seen := r.pledgeReport(s, rep); seen != nil && seen.Report.GetPledge().GetAgo() != nil {
		return seen.At.Add(-seen.Report.GetPledge().GetAgo().AsDuration())
	}
	return time.Time{}
}

// onlyLeaderRenews reports whether, during a promotion, no list lets the owner serve beyond the leader's last grant.
func (r *round) onlyLeaderRenews(s *shareFacts) bool {
	if r.targetBound(s) {
		return r.pledgesEnded(s)
	}
	attested := s.fencing.GetAttestation() != "" && !r.obs.Heard(s.replica(s.owner()).GetHostId()) && !r.copiesHearOwner(s)
	return attested || s.report(s.owner()) != nil && len(s.report(s.owner()).GetPledge().GetVersions()) == 0
}
