package reconcile

import (
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A forced promotion begins as a planned one that carries a consent to data loss. As long as the owner
// can stop and send its remaining data, it does, and nothing is lost. The leader switches to forced
// mode only when that cannot complete and the consent covers the loss.

// awaitsSecond reports whether a required second consent is still missing.
func awaitsSecond(second *tarnv1.SecondConsent) bool {
	return second != nil && second.GetGivenBy() == ""
}

// prepareForced advances a prepared promotion that carries a consent. It returns true if it has
// handled the promotion for this round, and false if the rules of a planned promotion apply.
func (r *round) prepareForced(s *shareFacts, target *tarnv1.Replica) (due bool) {
	p := s.fencing.GetPreparing()
	expired := r.timeUp(s)
	switch {
	case p.GetConsent() == nil:
		return false
	case r.blocksPromotion(s, target):
		r.cancelForDestroyed(s)
		return true
	case awaitsSecond(p.GetSecond()):
		if expired {
			r.cancel(s, p.GetOpId(), target.GetId(), "nobody else has agreed to it since "+stamp(p.GetSince().AsTime()), " Promote again, and let somebody else repeat it.")
		}
		return true
	case r.obstacles(s, target) != 0, r.ownerLost(s) && r.needsAttestation(s, p.GetAttestation()):
		// Do not stop the owner for a promotion that could not complete.
		if expired {
			r.cancel(s, p.GetOpId(), target.GetId(), "it waited for "+r.forcedWaitsFor(s, target).Text, "")
		}
		return true
	case r.ownerLost(s):
		r.takeOver(s, target)
		return true
	case expired, r.targetStalled(target, p), s.rolledBack(target), r.hasFault(s, MemberDestroyed):
		// The owner still reports: it stops and sends its remaining data, however much that is.
		r.begin(s)
		return true
	}
	return false
}

// takeOver begins a promotion whose owner is silent, or cancels it if the consent does not cover the
// loss.
func (r *round) takeOver(s *shareFacts, target *tarnv1.Replica) {
	p := s.fencing.GetPreparing()
	if o := r.objectionTo(s, p.GetConsent(), r.foresee(s, target).Loss); o != nil {
		r.cancel(s, p.GetOpId(), target.GetId(), "it "+o.text, " "+o.advice(r.view.Promotable(target), ""))
		return
	}
	r.begin(s)
}

// needsAttestation reports whether the only possible proof that the owner does not write is an
// operator's attestation, and no usable one was given.
func (r *round) needsAttestation(s *shareFacts, attestation string) bool {
	owner, ok := s.ownerReplica()
	if !ok || r.hasFault(s, DatasetLost) { // its host confirms that
		return false
	}
	return (attestation == "" || r.ownerPoolLost(s)) && !r.provable(s, owner.GetHostId())
}

// awaitsAttestation reports whether the owner fell silent after the promotion began, and only an
// operator can confirm that it does not write. The promotion then waits for the operator or for the
// owner.
func (r *round) awaitsAttestation(s *shareFacts) bool {
	f := s.fencing
	return f.GetConsent() != nil && f.GetProof() == unproved &&
		r.ownerLost(s) && r.needsAttestation(s, f.GetAttestation())
}

// targetStalled reports whether a preparation is at least StopTime old and its target has received
// nothing for that long.
func (r *round) targetStalled(target *tarnv1.Replica, p *tarnv1.Preparation) bool {
	return r.now.Sub(p.GetSince().AsTime()) >= r.policy.StopTime && r.receivesNothing(target)
}

// receivesNothing reports whether a replica has received no data for StopTime.
func (r *round) receivesNothing(target *tarnv1.Replica) bool {
	seen := r.obs.Replica(target)
	return seen == nil || r.obs.Now.Sub(seen.Moved) >= r.policy.StopTime
}

// forceInstead switches a planned promotion that cannot complete to forced mode, if it carries a
// consent. It cancels the promotion if the consent does not cover the loss. done is true in both
// cases.
func (r *round) forceInstead(s *shareFacts) (done bool) {
	f := s.fencing
	target, ok := r.view.Replica(f.GetTargetReplicaId())
	if f.GetConsent() == nil || !ok || awaitsSecond(f.GetSecond()) || !r.mustForce(s, target) {
		return false
	}
	if o := r.objectionTo(s, f.GetConsent(), r.foresee(s, target).Loss); o != nil {
		r.cancelStopped(s, "it "+o.text, " "+o.advice(r.view.Promotable(target), ""))
		return true
	}
	r.proposeForce(f)
	return true
}

// proposeForce switches a running promotion of one share to forced mode.
func (r *round) proposeForce(f *tarnv1.Fencing) {
	r.propose(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
		Id: f.GetTargetReplicaId(), OpId: f.GetOpId(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, ExpectedEpoch: f.GetEpoch(), LastResort: true,
	}}})
}

// mustForce reports whether a planned promotion cannot complete but a forced one can: the owner is
// silent, or did not stop in time, or its final snapshot does not reach the target.
func (r *round) mustForce(s *shareFacts, target *tarnv1.Replica) bool {
	f := s.fencing
	owner, ok := s.ownerReplica()
	if !ok || !r.revocable(s) || r.obstacles(s, target) != 0 {
		return false
	}
	host, late := owner.GetHostId(), r.timeUp(s)
	if f.GetProof() != unproved {
		return r.silent(host) || r.ownerPoolStaysLost(s) || late && r.stalled(s) >= r.policy.StopTime || s.rolledBack(target)
	}
	if !late && r.obs.Heard(host) && !r.cannotStop(s) {
		return false
	}
	proof, _ := r.proof(s)
	return proof != unproved || r.stonith(host) != nil && r.silent(host)
}

// adviceOnReturn is the advice in the user message for an owner that has come back.
const adviceOnReturn = " A promotion without --force moves the share without loss."

// ownerReturned reports whether the owner of a forced promotion reports again and the promotion can
// still be cancelled. That owner still has the data that the promotion would lose.
func (r *round) ownerReturned(s *shareFacts) bool {
	owner, ok := s.ownerReplica()
	return ok && r.revocable(s) && r.obs.Heard(owner.GetHostId()) && !r.ownerPoolLost(s)
}
