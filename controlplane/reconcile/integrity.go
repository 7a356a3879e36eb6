package reconcile

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/compared"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// newUpkeep returns the end of a host's certificate and the integrity of its pools, as far as they differ from its record.
func (r *round) newUpkeep(h *tarnv1.Host) (ends *timestamppb.Timestamp, changed []*tarnv1.PoolIntegrity) {
	seen := r.obs.Hosts[h.GetId()]
	if seen == nil {
		return nil, nil
	}
	if seen.CertificateEnds.GetSeconds() != h.GetCertificateEndsAt().GetSeconds() {
		ends = seen.CertificateEnds
	}
	for _, p := range h.GetPools() {
		said := seen.Pools[p.GetName()].GetIntegrity()
		if said == nil {
			continue
		}
		// ZFS forgets a scrub when the next scan begins.
		scrubbed := cmp.Or(said.GetCleanScrubAt(), raftfsm.PoolIntegrity(h, p.GetName(), said.GetGuid()).GetCleanScrubAt())
		next := &tarnv1.PoolIntegrity{Pool: p.GetName(), Guid: said.GetGuid(), CleanScrubAt: scrubbed, DataErrors: said.GetDataErrors(), ChecksumErrors: said.GetChecksumErrors()}
		if !proto.Equal(next, raftfsm.PoolIntegrity(h, p.GetName(), "")) {
			changed = append(changed, next)
		}
	}
	return ends, changed
}

// updateComparison adds to t a comparison that the state does not have yet.
func (r *round) updateComparison(rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	now := compared.Newest(rep, report)
	if now != rep.GetComparison() && !proto.Equal(now, rep.GetComparison()) && r.view.CommandVersion() >= raftfsm.Version15 {
		t.Comparison = cmp.Or(now, &tarnv1.Comparison{})
	}
}

// Damaged reports whether ZFS or a comparison has found the dataset of a report damaged.
func Damaged(report *tarnv1.ReplicaReport) bool {
	return report.GetDamaged() || report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED
}

// distrust returns why the target of a planned promotion may have other data than its snapshots stand for, or "". It is "" too
// if a person has consented to a loss.
func (r *round) distrust(s *shareFacts) string {
	target := s.replica(s.fencing.GetTargetReplicaId())
	if s.fencing.GetConsent() != nil || !compared.Distrusted(compared.Newest(target, s.report(target.GetId()))) {
		return ""
	}
	return r.whyNot(s, target, s.reportedFlaws(target)&(flawDamaged|flawUnproven))
}
