package reconcile

import (
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A drain with a target replaces one host by another. If the target cannot take a replica, the drain
// waits; it never chooses another host.

// drainTarget returns the target of the drain of rep's host; nil if there is none.
func (r *round) drainTarget(rep *tarnv1.Replica) *tarnv1.DrainTarget {
	return r.hostForDrain(rep.GetHostId()).GetDrainTarget()
}

// replicaOnTarget returns the replica that takes the place of rep on the drain's target, or nil.
func (r *round) replicaOnTarget(rep *tarnv1.Replica) *tarnv1.Replica {
	target := r.drainTarget(rep)
	if target == nil {
		return nil
	}
	for _, other := range r.view.ReplicasOfShare(rep.GetShareId()) {
		if other.GetHostId() == target.GetHostId() && (target.GetPool() == "" || target.GetPool() == other.GetPool()) && !deleting(other) && !raftfsm.MayBeAway(other) {
			return other
		}
	}
	return nil
}

// targetPlace returns schedule.Request.OnlyHost for the successor of leaving. A writable share needs
// three hosts, so the scheduler chooses if the target has one of its replicas already.
func (r *round) targetPlace(share *tarnv1.Share, leaving *tarnv1.Replica) string {
	target := r.drainTarget(leaving)
	there := func(rep *tarnv1.Replica) bool {
		return rep.GetHostId() == target.GetHostId() && raftfsm.SlotOf(share, rep.GetId()) != nil
	}
	if target == nil || slices.ContainsFunc(r.view.ReplicasOfShare(share.GetId()), there) {
		return ""
	}
	if host, ok := r.view.Host(target.GetHostId()); ok && target.GetPool() != "" {
		return host.GetName() + "#" + target.GetPool()
	}
	return target.GetHostId()
}

// skipsPause reports whether a share's promotion need not wait for the end of DrainPause. An operator
// waits for a drain with a target, so it pauses only after a cancelled promotion.
func (r *round) skipsPause(f *tarnv1.Fencing) bool {
	owner, _ := r.view.Replica(f.GetOwnerReplicaId())
	cancelled := f.GetOpId() != "" && f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
	return r.drainTarget(owner) != nil && !cancelled
}

// givenUp reports whether a host is silent, and an operator has agreed to go on without it.
func (r *round) givenUp(hostID string) bool {
	if !r.hostForDrain(hostID).GetDrainTarget().GetForce() {
		return false
	}
	_, silent := r.hostSilence(hostID)
	return silent
}

// finishGivenUp removes the share's replicas that only wait for a given-up host to delete them.
func (r *round) finishGivenUp(shareID string) {
	for _, rep := range r.view.ReplicasOfShare(shareID) {
		if !deleting(rep) || !r.givenUp(rep.GetHostId()) {
			continue
		}
		if share, _ := r.view.Share(shareID); rep.GetId() != share.GetFencing().GetOwnerReplicaId() && !r.facts(share).holdsBack(rep) {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
				Id: rep.GetId(), ExpectedRevision: rep.GetRevision(), Force: true,
			}}})
		}
	}
}
