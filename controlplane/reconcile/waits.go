package reconcile

import (
	"fmt"
	"strings"
	"time"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Wait is the reason why a promotion waits. The zero value is no reason.
type Wait struct {
	Reason tarnv1.WaitReason
	// Text completes a sentence that ends in "waits for".
	Text string
}

// WaitingFor says why the promotion of a share waits. detail adds facts that only operators may see:
// the output of their commands, and which processes on a host have files open.
func WaitingFor(policy Policy, view *raftfsm.View, observed *observe.Snapshot, share *tarnv1.Share, detail bool) Wait {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now}
	s := r.facts(share)
	f := s.fencing
	switch {
	case raftfsm.Unsettled(share) && !s.fenced():
		return Wait{tarnv1.WaitReason_WAIT_REASON_RESTORE, r.describeUnsettled(s, detail)}
	case !s.fenced() && f.GetPreparing() != nil && !f.GetPreparing().GetCancelled():
		return r.preparingFor(s, detail)
	case !s.fenced():
		return Wait{}
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED && f.GetProof() == unproved:
		return r.plannedWaitsFor(s)
	case f.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED:
		return Wait{tarnv1.WaitReason_WAIT_REASON_LAST_SNAPSHOT, "the target to receive the last snapshot"}
	case !f.GetSealed():
		return Wait{tarnv1.WaitReason_WAIT_REASON_SEAL, "the target to stop receiving"}
	}
	return r.waitingForProof(s, detail)
}

var (
	leaderBegins  = Wait{tarnv1.WaitReason_WAIT_REASON_LEADER, "the leader to begin"}
	lastPoolLease = Wait{tarnv1.WaitReason_WAIT_REASON_LEASE_END, "the last lease of the active replica, whose pool is lost, to run out"}
)

// preparingFor returns why a promotion that is being prepared waits, and when it times out.
func (r *round) preparingFor(s *shareFacts, detail bool) Wait {
	target, ok := r.view.Replica(s.fencing.GetPreparing().GetTargetReplicaId())
	if !ok {
		return leaderBegins
	}
	w := r.forcedWaitsFor(s, target)
	switch {
	case w != Wait{}:
	case !r.ready(s, target):
		w = r.whyNotReady(s, target, detail)
	case !r.mayStop(s):
		return Wait{tarnv1.WaitReason_WAIT_REASON_TURN, fmt.Sprintf("its turn: a host stops %d shares at a time", stopsAtOnce)}
	default:
		return leaderBegins
	}
	_, _, until := r.policy.Deadline(s.fencing)
	w.Text += "; nothing was stopped, and it ends by itself at " + stamp(until)
	return w
}

// whyNotReady returns why a prepared promotion cannot begin yet.
func (r *round) whyNotReady(s *shareFacts, target *tarnv1.Replica, detail bool) Wait {
	by, looked := r.openBy(s)
	switch differing := s.report(target.GetId()).GetDifferingProperties(); {
	case len(differing) > 0:
		return Wait{tarnv1.WaitReason_WAIT_REASON_TARGET_UNFIT, "the target to get the share's " + strings.Join(differing, ", ")}
	case r.forbidden(s, target) != 0:
		return Wait{tarnv1.WaitReason_WAIT_REASON_TARGET_UNFIT, "its target, which cannot take over: " + r.whyNot(s, target, r.forbidden(s, target))}
	case r.flawsOf(s, target)&flawUnproven != 0:
		return Wait{tarnv1.WaitReason_WAIT_REASON_TARGET_UNFIT, "its target: " + r.whyNot(s, target, flawUnproven)}
	case by != "" && r.caughtUp(s, target):
		w := Wait{tarnv1.WaitReason_WAIT_REASON_OPEN_FILES, "the share to be out of use on the host of the active replica"}
		if detail {
			w.Text += ", where it is in use by " + by
		}
		return w
	case !looked && r.caughtUp(s, target):
		return Wait{tarnv1.WaitReason_WAIT_REASON_CATCH_UP, "the host of the active replica to say who has files of the share open there"}
	}
	return Wait{tarnv1.WaitReason_WAIT_REASON_CATCH_UP, r.describeLag(s, target)}
}

// describeLag returns the text for the wait until the target of a prepared promotion has caught up.
func (r *round) describeLag(s *shareFacts, target *tarnv1.Replica) string {
	seen := s.heard(target.GetId())
	lag, known := r.obs.Lag(seen)
	switch {
	case !known || r.obs.Now.Sub(seen.At) > r.obs.ReportInterval+overdue:
		return "the target to say how far it is behind"
	case r.stopsBriefly(s, target, lag):
		return "the target to be in sync"
	}
	if takes, known := r.sendTime(s, target); known && takes < endless {
		return fmt.Sprintf("the target to catch up, for which the rest takes %s to send", takes.Round(100*time.Millisecond))
	}
	return fmt.Sprintf("the target to catch up, which is %s behind", lag.Round(100*time.Millisecond))
}

// forcedWaitsFor returns the waits that are specific to a prepared promotion with a consent. It
// returns the zero Wait if the promotion waits like a planned one.
func (r *round) forcedWaitsFor(s *shareFacts, target *tarnv1.Replica) Wait {
	p := s.fencing.GetPreparing()
	owner := s.replica(s.owner())
	switch obstacles := r.obstacles(s, target); {
	case p.GetConsent() == nil:
		return Wait{}
	case awaitsSecond(p.GetSecond()):
		return Wait{tarnv1.WaitReason_WAIT_REASON_SECOND_PERSON,
			"a second person to agree, who types: " + Repetition(r.view.Promotable(target), p.GetOpId(), p.GetConsent(), p.GetAttestation() != "")}
	case obstacles != 0:
		return Wait{tarnv1.WaitReason_WAIT_REASON_TARGET_UNFIT, "its target, which cannot take over: " + r.whyNot(s, target, obstacles)}
	case !r.ownerLost(s):
		return Wait{}
	case r.ownerPoolLost(s) && r.leaseProves(owner.GetHostId()):
		return lastPoolLease
	case r.needsAttestation(s, p.GetAttestation()):
		return attestationWait(r.view.Promotable(target), p.GetOpId(), p.GetConsent())
	}
	return leaderBegins
}

// attestationWait returns the wait for an operator's attestation, needed where an expired lease proves
// nothing.
func attestationWait(replicaID, opID string, consent *tarnv1.Consent) Wait {
	return Wait{tarnv1.WaitReason_WAIT_REASON_ATTESTATION,
		"an operator, who makes sure that the silent host of the active replica is off, as nothing there ends its writes, and types: " +
			Repetition(replicaID, opID, consent, true)}
}

// plannedWaitsFor says why a promotion waits whose owner has not stopped.
func (r *round) plannedWaitsFor(s *shareFacts) Wait {
	f := s.fencing
	switch {
	case r.awaitsAttestation(s):
		return attestationWait(f.GetTargetReplicaId(), f.GetOpId(), f.GetConsent())
	case f.GetConsent() != nil && r.ownerPoolLost(s):
		return lastPoolLease
	case f.GetConsent() != nil && r.hasFault(s, HostSilent):
		return Wait{tarnv1.WaitReason_WAIT_REASON_LEASE_END, "the last lease of the active replica's silent host to run out"}
	}
	return Wait{tarnv1.WaitReason_WAIT_REASON_OWNER_STOP, "the active replica to stop writes and say so"}
}

func (r *round) waitingForProof(s *shareFacts, detail bool) Wait {
	if proof, _ := r.proof(s); proof != unproved {
		if objection := r.objection(s, r.loss(s, proof)); objection != "" {
			return Wait{tarnv1.WaitReason_WAIT_REASON_CONSENT, "consent: " + objection}
		}
		return Wait{tarnv1.WaitReason_WAIT_REASON_LEADER, "the leader to commit the new active replica"}
	}
	owner := s.replica(s.owner())
	host := owner.GetHostId()
	switch trouble := r.obs.Stonith[s.fencing.GetOpId()].Trouble; {
	case trouble != "" && detail:
		return Wait{tarnv1.WaitReason_WAIT_REASON_STONITH, "its host to be switched off, which failed: " + trouble}
	case r.ownerPoolLost(s) && r.provable(s, host):
		return lastPoolLease
	case r.obs.Heard(host):
		return Wait{tarnv1.WaitReason_WAIT_REASON_OWNER_STOP, "the active replica, whose host is heard of, to stop writes and say so"}
	case r.leaseEnds(s) && r.leaseProves(host):
		return Wait{tarnv1.WaitReason_WAIT_REASON_LEASE_END, "the last lease of the active replica's host to run out"}
	case r.stonith(host) != nil:
		return Wait{tarnv1.WaitReason_WAIT_REASON_STONITH, "the active replica's host to be switched off by the configured command"}
	}
	return Wait{tarnv1.WaitReason_WAIT_REASON_ATTESTATION,
		"a proof that the active replica's host does not write: nothing there ends a lease, so an operator has to make sure that it is off and promote again with the same op_id and an attestation"}
}
