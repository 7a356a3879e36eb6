package reconcile

import (
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// An active replica whose pool is gone or suspended counts as lost, although its host is heard of. It
// cannot stop and send the rest. It keeps its lease until a forced promotion begins; the end of that
// one share's lease is then the proof.

// poolLost returns since when a replica's host, which is heard of, reports that its pool is lost.
func (r *round) poolLost(rep *tarnv1.Replica) (since time.Time, lost bool) {
	since, lost = r.obs.Hosts[rep.GetHostId()].PoolLost(rep.GetPool())
	return since, lost && r.obs.Heard(rep.GetHostId())
}

func (r *round) ownerPoolLost(s *shareFacts) bool {
	owner, _ := r.view.Replica(s.owner())
	_, lost := r.poolLost(owner)
	return lost
}

// ownerPoolStaysLost reports that the owner's pool has been lost for as long as a silent host is waited for.
func (r *round) ownerPoolStaysLost(s *shareFacts) bool {
	owner, _ := r.view.Replica(s.owner())
	since, lost := r.poolLost(owner)
	return lost && r.obs.Now.Sub(since) >= max(r.obs.TTL, r.policy.Wait(r.view))
}

// leaseProves reports that the end of a lease on a host is proof enough.
func (r *round) leaseProves(hostID string) bool {
	rule := r.stonith(hostID)
	return enforced(r.fenceClass(hostID)) && (rule == nil || !rule.Always)
}

// poolFailoverDue reports that a share is to leave its owner's lost pool. An owner with a standing
// right is first asked to go back to leases.
func (r *round) poolFailoverDue(s *shareFacts) bool {
	if p := s.fencing.GetPreparing(); p.GetConsent() != nil && !p.GetCancelled() {
		return r.ownerPoolLost(s)
	}
	maxAge := extraspec.AutoFailover(s.GetExtraSpecs())
	return maxAge > 0 && r.ownerPoolStaysLost(s) && r.best(s, maxAge).target != nil
}

// shareLeaseExpired reports that the owner of a promotion, whose pool is lost, can hold no lease for the share.
func (r *round) shareLeaseExpired(s *shareFacts) bool {
	return s.fenced() && r.ownerPoolLost(s) && r.obs.ShareLeaseExpired(s.fencing, r.policy.Wait(r.view))
}

func (s *shareFacts) ownerPool() string {
	for _, rep := range s.replicas {
		if rep.GetId() == s.owner() {
			return rep.GetPool()
		}
	}
	return ""
}
