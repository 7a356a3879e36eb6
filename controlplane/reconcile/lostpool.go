package reconcile

import (
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// An active replica whose pool is gone or suspended counts as lost, although its host still reports.
// It cannot stop and send its remaining data. It keeps its lease until a forced promotion begins; the
// expiry of that one share's lease is then the fencing proof.

// poolLost reports whether a replica's host is in contact and reports the replica's pool as lost, and
// since when.
func (r *round) poolLost(rep *tarnv1.Replica) (since time.Time, lost bool) {
	since, lost = r.obs.Hosts[rep.GetHostId()].PoolLost(rep.GetPool())
	return since, lost && r.obs.Heard(rep.GetHostId())
}

func (r *round) ownerPoolLost(s *shareFacts) bool {
	owner := s.replica(s.owner())
	_, lost := r.poolLost(owner)
	return lost
}

// ownerPoolStaysLost reports whether the owner's pool has been lost for as long as the timeout for a
// silent host.
func (r *round) ownerPoolStaysLost(s *shareFacts) bool {
	owner := s.replica(s.owner())
	since, lost := r.poolLost(owner)
	return lost && r.obs.Now.Sub(since) >= max(r.obs.TTL, r.policy.Wait(r.view))
}

// leaseProves reports whether an expired lease is sufficient proof for a host: its fence class
// enforces the expiry, and no STONITH rule demands more.
func (r *round) leaseProves(hostID string) bool {
	rule := r.stonith(hostID)
	return enforced(r.fenceClass(hostID)) && (rule == nil || !rule.Always)
}

// poolFailoverDue reports whether a share is about to fail over from its owner's lost pool. An owner
// with a standing right first has to return to leases.
func (r *round) poolFailoverDue(s *shareFacts) bool {
	if p := s.fencing.GetPreparing(); p.GetConsent() != nil && !p.GetCancelled() {
		return r.ownerPoolLost(s)
	}
	return extraspec.AutoFailover(s.GetExtraSpecs()) > 0 && r.ownerPoolStaysLost(s) && r.bestTarget(s).target != nil
}

// shareLeaseExpired reports whether, during a promotion, an owner with a lost pool or dataset can no longer hold
// a lease for the share.
func (r *round) shareLeaseExpired(s *shareFacts) bool {
	return s.fenced() && r.cannotStop(s) && r.obs.ShareLeaseExpired(s.fencing, r.policy.Wait(r.view))
}

func (s *shareFacts) ownerPool() string {
	for _, rep := range s.replicas {
		if rep.GetId() == s.owner() {
			return rep.GetPool()
		}
	}
	return ""
}
