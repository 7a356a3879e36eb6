package reconcile

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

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

// Damaged reports whether ZFS names the dataset of a report as damaged.
func Damaged(report *tarnv1.ReplicaReport) bool {
	return report.GetDamaged() || report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED
}
