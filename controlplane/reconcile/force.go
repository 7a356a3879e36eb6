package reconcile

import (
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A promotion that somebody has agreed to force is a planned one that carries a consent. As
// long as its owner can stop and send the rest, that is what happens, and nothing is lost.
// The leader makes it a forced one when it sees that this cannot end, if the loss is agreed to.

// forceVersion says if forced promotions begin as planned ones, by the log's version.
func forceVersion(v *raftfsm.View) bool { return v.CommandVersion() >= raftfsm.Version7 }

// awaitsSecond reports that nothing may begin before another person has agreed.
func awaitsSecond(second *tarnv1.SecondConsent) bool {
	return second != nil && second.GetGivenBy() == ""
}

// prepareForced decides about a promotion that is prepared and carries a consent, while its
// target has not caught up; due tells that nothing more has to be decided in this round.
func (r *round) prepareForced(s *shareFacts, target *tarnv1.Replica) (due bool) {
	p := s.fencing.GetPreparing()
	expired := r.timeUp(s)
	switch {
	case p.GetConsent() == nil:
		return false
	case awaitsSecond(p.GetSecond()):
		if expired {
			r.cancel(s, p.GetOpId(), target.GetId(), "nobody else has agreed to it since "+clock(p.GetSince().AsTime()), " Promote again, and let somebody else repeat it.")
		}
		return true
	case r.obstacle(s, target) != noObstacle, r.ownerSilent(s) && r.needsAttestation(s, p.GetAttestation()):
		// Nothing stops for a promotion that could not end.
		if expired {
			r.cancel(s, p.GetOpId(), target.GetId(), "it waited for "+r.forcedWaitsFor(s, target).Text, "")
		}
		return true
	case r.ownerSilent(s):
		r.takeOver(s, target)
		return true
	case expired, r.stuck(target, p), s.rolledBack(target):
		// The owner is heard of: it stops and sends the rest, however much that is.
		r.begin(s)
		return true
	}
	return false
}

// takeOver begins a promotion whose owner is silent, if its loss is agreed to.
func (r *round) takeOver(s *shareFacts, target *tarnv1.Replica) {
	p := s.fencing.GetPreparing()
	if o := r.objectionTo(s, p.GetConsent(), r.foresee(s, target).Loss); o != nil {
		r.cancel(s, p.GetOpId(), target.GetId(), "it "+o.text, " "+o.advice(target.GetId(), ""))
		return
	}
	r.begin(s)
}

// needsAttestation reports that only a person can say that the owner does not write, and that
// none has.
func (r *round) needsAttestation(s *shareFacts, attestation string) bool {
	owner, ok := r.view.Replica(s.owner())
	return ok && (attestation == "" || r.ownerPoolLost(s)) && !r.provable(s, owner.GetHostId())
}

// awaitsAttestation reports that the owner of a promotion fell silent after the promotion began,
// and that only an operator can say that it does not write. The promotion waits for the operator
// or for the owner.
func (r *round) awaitsAttestation(s *shareFacts) bool {
	f := s.fencing
	return f.GetConsent() != nil && forceVersion(r.view) && f.GetProof() == unproved && r.ownerSilent(s) && r.needsAttestation(s, f.GetAttestation())
}

// stuck reports that a target gets nothing more from an owner that is heard of.
func (r *round) stuck(target *tarnv1.Replica, p *tarnv1.Preparation) bool {
	return r.now.Sub(p.GetSince().AsTime()) >= r.policy.StopTime && r.receivesNothing(target)
}

// receivesNothing reports that a replica has received nothing for as long as an owner may take to
// stop.
func (r *round) receivesNothing(target *tarnv1.Replica) bool {
	seen := r.obs.Replica(target)
	return seen == nil || r.obs.Now.Sub(seen.Moved) >= r.policy.StopTime
}

// forceInstead makes a planned promotion that cannot end a forced one, if it carries a consent.
// done reports that the promotion was decided on. A loss that nobody has agreed to ends it.
func (r *round) forceInstead(s *shareFacts) (done bool) {
	f := s.fencing
	target, ok := r.view.Replica(f.GetTargetReplicaId())
	if f.GetConsent() == nil || !forceVersion(r.view) || !ok || awaitsSecond(f.GetSecond()) || !r.hopeless(s, target) {
		return false
	}
	if o := r.objectionTo(s, f.GetConsent(), r.foresee(s, target).Loss); o != nil {
		r.giveBack(s, "it "+o.text, " "+o.advice(target.GetId(), ""))
		return true
	}
	r.propose(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
		Id: target.GetId(), OpId: f.GetOpId(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, ExpectedEpoch: f.GetEpoch(), LastResort: true,
	}}})
	return true
}

// hopeless reports that a planned promotion cannot end, and that a forced one can: the owner
// is silent, or it did not stop in time, or what it holds does not arrive.
func (r *round) hopeless(s *shareFacts, target *tarnv1.Replica) bool {
	f := s.fencing
	owner, ok := r.view.Replica(s.owner())
	if !ok || !r.revocable(s) || r.obstacle(s, target) != noObstacle {
		return false
	}
	host, late := owner.GetHostId(), r.timeUp(s)
	if f.GetProof() != unproved {
		return r.silent(host) || r.ownerPoolStaysLost(s) || late && r.receivesNothing(target) || s.rolledBack(target)
	}
	if !late && r.obs.Heard(host) && !r.ownerPoolLost(s) {
		return false
	}
	proof, _ := r.proof(s)
	return proof != unproved || r.stonith(host) != nil && r.silent(host)
}

// adviceOnReturn is what can be done when an owner is back.
const adviceOnReturn = " A promotion without --force moves the share without loss."

// returned reports that the owner of a forced promotion that waits for a consent is there
// again: it has what nobody agreed to lose.
func (r *round) returned(s *shareFacts) bool {
	owner, ok := r.view.Replica(s.owner())
	return ok && forceVersion(r.view) && r.revocable(s) && r.obs.Heard(owner.GetHostId()) && !r.ownerPoolLost(s)
}
