package reconcile

import (
	"fmt"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// The owner of a writable share is the replica with the service address. It changes in two steps, so
// that the address is never on two hosts: the first ends the owner's lease, and the second follows a
// proof that the address is gone.

// nextOwnerStep returns the step that moves the service address of a writable share, if one is due.
func (r *round) nextOwnerStep(s *shareFacts) (raftv1.MirrorStep, string) {
	heir := r.heir(s)
	switch {
	case !s.GetMirror().GetOwnerLeaving():
		if heir != nil && heir.GetId() != s.owner() && s.report(heir.GetId()).GetWritable() && r.ownerFails(s) {
			return raftv1.MirrorStep_MIRROR_STEP_DISMISS_OWNER, ""
		}
	case r.addressIsFree(s) && heir != nil:
		return raftv1.MirrorStep_MIRROR_STEP_PASS_OWNER, heir.GetId()
	}
	return noStep, ""
}

// heir returns the complete replica that suits best as the next owner; nil if no brick runs.
func (r *round) heir(s *shareFacts) (best *tarnv1.Replica) {
	var least flaws
	for _, id := range raftfsm.InSlots(s.Share, raftfsm.SlotComplete) {
		if f := r.flawsOf(s, s.replica(id)); f&forAddress.forbids == 0 && (best == nil || forAddress.compare(f, least) < 0) {
			best, least = s.replica(id), f
		}
	}
	return best
}

// ownerFails reports whether the owner has not served for long enough to be replaced. A move costs the
// clients their locks, so it should not follow the restart of a brick. An owner that has a quorum and
// still fails gets more time after each move, since the next one may fail as well.
func (r *round) ownerFails(s *shareFacts) bool {
	host := s.replica(s.owner()).GetHostId()
	if _, silent := r.hostSilence(host); silent {
		return r.obs.LeaseExpired(host, r.policy.Wait(r.view))
	}
	idle := r.idleFor(s, s.owner())
	if s.report(s.owner()).GetMirror().GetHasQuorum() {
		return idle > 2*r.obs.TTL && !r.inDrainPause(s.fencing)
	}
	return idle > r.obs.ReportInterval
}

// addressIsFree reports whether the dismissed owner certainly does not have the service address. The
// kernel removes an address at the end of its lease, so that needs no fence class.
func (r *round) addressIsFree(s *shareFacts) bool {
	report, wait := s.report(s.owner()), r.policy.Wait(r.view)
	switch {
	case s.GetServiceAddress() == nil && len(s.GetFormerAddresses()) == 0:
		return true
	case report.GetGone(), report.GetMirror().GetRevision() == s.GetMirror().GetRevision():
		return true
	case report.GetSnapshotList().GetChallenge() != 0 && report.GetMountpoint() == "" && report.GetError() == nil: // it has stopped for its removal check
		return true
	case r.obs.LeaseExpired(s.replica(s.owner()).GetHostId(), wait):
		return true
	}
	dismissal := &tarnv1.Fencing{OpId: fmt.Sprint(s.GetId(), "/", s.fencing.GetEpoch())}
	r.fenced = append(r.fenced, dismissal)
	return r.obs.ShareLeaseExpired(dismissal, wait)
}
