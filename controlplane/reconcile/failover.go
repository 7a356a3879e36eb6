package reconcile

import (
	"fmt"
	"slices"
	"time"

	"tarn/controlplane/observe"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// failover begins a forced promotion when a share's type allows that and its owner
// is gone for certain. It only begins what it can end: the proof is there, or a
// command can get it, before writes are taken away.
func (r *round) failover(s *shareFacts) {
	choice := r.automatic(s)
	switch {
	case choice.target != nil:
		r.propose(&raftv1.Command{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{
			Id: choice.target.GetId(), OpId: r.ids(), Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED,
			ExpectedEpoch: s.fencing.GetEpoch(), AllowOutOfSync: true, Automatic: true,
			Consent: &tarnv1.Consent{Reason: choice.reason},
		}}})
	case choice.reason != "":
		r.say(s, shareResource(s), fmt.Sprintf("auto-failover-%d", s.fencing.GetEpoch()),
			r.lossOfOwner(s)+", and there is no automatic failover: "+choice.reason+".")
	}
}

// lossOfOwner begins a message about an owner that is lost.
func (r *round) lossOfOwner(s *shareFacts) string {
	if r.ownerPoolLost(s) {
		return "The active replica's pool is lost"
	}
	return "The active replica's host is silent"
}

// failoverChoice is what automatic failover does about a share: promote target for
// the reason, or nothing, and if that is worth a word, why not.
type failoverChoice struct {
	target *tarnv1.Replica
	reason string
}

func (r *round) automatic(s *shareFacts) failoverChoice {
	maxAge := extraspec.AutoFailover(s.GetExtraSpecs())
	if maxAge == 0 || !s.mirrors() || s.fenced() || raftfsm.Unsettled(s.Share) {
		return failoverChoice{}
	}
	owner, ok := r.view.Replica(s.owner())
	switch {
	case !ok || r.pausing(s.fencing) && s.cancelledItself():
		return failoverChoice{}
	case r.ownerPoolStaysLost(s):
		return r.awayFromPool(s, owner, maxAge)
	case !r.silent(owner.GetHostId()):
		return failoverChoice{}
	}
	if raftfsm.MayStand(s.Share) {
		return failoverChoice{reason: "that host may still serve the share, as it does in a cluster without a third vote. An operator can take over when it is off"}
	}
	if !r.provable(s, owner.GetHostId()) {
		return failoverChoice{reason: "nothing on that host ends its writes, and no STONITH command is configured for it. An operator can promote and attest that it is off"}
	}
	return r.best(s, maxAge)
}

// awayFromPool is the choice for an owner whose pool is lost.
func (r *round) awayFromPool(s *shareFacts, owner *tarnv1.Replica, maxAge time.Duration) failoverChoice {
	if !r.leaseProves(owner.GetHostId()) {
		return failoverChoice{reason: "the end of a lease on its host is no proof. An operator can switch that host off, and take over"}
	}
	choice := r.best(s, maxAge)
	if choice.target != nil && !r.leaseEnds(s) {
		return failoverChoice{} // the owner is giving up its standing right
	}
	return choice
}

// silent reports a host that is neither heard of nor can hold a lease.
func (r *round) silent(hostID string) bool {
	return r.obs.Missed(hostID) && r.obs.LeaseExpired(hostID, r.policy.Wait(r.view))
}

// cancelledItself reports that the last promotion was the leader's and came to nothing.
func (s *shareFacts) cancelledItself() bool {
	return s.fencing.GetAutomatic() && s.fencing.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
}

// provable reports that it can be proved that a silent host does not write.
func (r *round) provable(s *shareFacts, hostID string) bool {
	if r.ownerPoolLost(s) { // a host that is heard of is not switched off
		return r.leaseEnds(s) && r.leaseProves(hostID)
	}
	return r.stonith(hostID) != nil || r.leaseEnds(s)
}

// best finds the replica that was least behind at the last contact with the owner.
func (r *round) best(s *shareFacts, maxAge time.Duration) failoverChoice {
	found := failoverChoice{reason: "no other replica can take over"}
	least := time.Duration(-1)
	for _, rep := range s.replicas {
		if !r.canTakeOver(s, rep) {
			continue
		}
		age, known := r.behindAtContact(s, rep)
		if known && (least < 0 || age < least) {
			least, found.target = age, rep
		}
	}
	switch {
	case found.target == nil:
	case least > maxAge:
		found = failoverChoice{reason: fmt.Sprintf("the best replica was up to %s behind at the last contact, and the share's type allows %s",
			least.Round(100*time.Millisecond), maxAge)}
	default:
		found.reason = fmt.Sprintf("automatic: up to %s behind at the last contact, %s allowed", least.Round(100*time.Millisecond), maxAge)
	}
	return found
}

// canTakeOver reports that a replica would serve if it were promoted, without the
// loss of a snapshot that is promised to be safe.
func (r *round) canTakeOver(s *shareFacts, rep *tarnv1.Replica) bool {
	report := s.report(rep.GetId())
	host, _ := r.view.Host(rep.GetHostId())
	_, poolLost := r.poolLost(rep)
	switch {
	case rep.GetId() == s.owner() || raftfsm.ShownStatus(rep) != tarnv1.Status_STATUS_AVAILABLE || poolLost:
		return false
	case host.GetState() != tarnv1.HostState_HOST_STATE_UP || draining(host) || !r.obs.Heard(rep.GetHostId()):
		return false
	case !report.GetReady() || report.GetHeadGuid() == 0 || report.GetObservedEpoch() != s.fencing.GetEpoch():
		return false
	case report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED || fatal(report):
		return false
	case extraspec.Encrypted(s.GetExtraSpecs()) && !r.keyed(rep), r.view.ReplicaUnreachable(s.Share, rep) != "":
		return false
	}
	return !slices.ContainsFunc(s.lost(report), (*tarnv1.LostSnapshot).GetReplicated)
}

// behindAtContact is how far a replica was behind at the most when its owner's host
// was last heard of. A leader that never heard that host takes its own beginning.
func (r *round) behindAtContact(s *shareFacts, rep *tarnv1.Replica) (time.Duration, bool) {
	behind, known := r.obs.BehindSince(s.heard(rep.GetId()), s.tenure())
	if !known {
		return 0, false
	}
	contact := r.obs.Since
	owner, ok := r.view.Replica(s.owner())
	if !ok {
		return 0, false
	}
	if seen := r.obs.Hosts[owner.GetHostId()]; seen != nil {
		contact = seen.At
	}
	if since, lost := r.poolLost(owner); lost {
		contact = since
	}
	return max(0, behind-r.obs.Now.Sub(contact)), true
}

// tenure is the first of the epochs that the owner has had without a break: a promotion that
// was taken back gave it another one.
func (s *shareFacts) tenure() uint64 {
	from := s.fencing.GetEpoch()
	for _, l := range slices.Backward(s.fencing.GetLineage()) {
		if l.GetOwnerReplicaId() != s.owner() {
			break
		}
		from = min(from, l.GetEpoch())
	}
	return from
}

// follow keeps an automatic failover honest while it runs: users are told once, and
// one whose target is gone as well is taken back, so that whoever returns may write.
func (r *round) follow(s *shareFacts) {
	f := s.fencing
	if !f.GetAutomatic() {
		return
	}
	r.say(s, shareResource(s), f.GetOpId(), r.lossOfOwner(s)+": the share fails over to replica "+f.GetTargetReplicaId()+
		" by itself ("+f.GetConsent().GetReason()+").")
	target, ok := r.view.Replica(f.GetTargetReplicaId())
	if f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED && (!ok || r.obs.Missed(target.GetHostId())) {
		r.revert(s, f.GetOpId())
	}
}

// say tells a share's users something once per key.
func (r *round) say(s *shareFacts, about resource, key, text string) {
	for m := range r.view.MessagesOfProject(s.GetProjectId()) {
		if m.GetResourceId() == about.id && m.GetRequestId() == key {
			return
		}
	}
	r.batch.Messages = append(r.batch.Messages, r.message(s, about, actionPromote, detailUnknown, text, key))
}

// FailoverBlocked says why a share does not fail over although its type asks for that and its
// owner is gone. It returns "" if there is nothing to say. It costs O(replicas and snapshots of
// the share).
func FailoverBlocked(policy Policy, view *raftfsm.View, observed *observe.Snapshot, share *tarnv1.Share) string {
	if extraspec.AutoFailover(share.GetExtraSpecs()) == 0 {
		return ""
	}
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, batch: &raftv1.Transitions{}}
	choice := r.automatic(r.facts(share))
	if choice.target != nil {
		return ""
	}
	return choice.reason
}
