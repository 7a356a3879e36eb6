package raftfsm

import (
	"cmp"
	"strconv"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// WantedReplicas returns tarn:replicas of a share, the active replica included; 0 without that spec.
func WantedReplicas(s *tarnv1.Share) int {
	n, _ := strconv.Atoi(s.GetExtraSpecs()[extraspec.ReplicasKey]) // the proposer has checked it
	return n
}

// homeZone returns Share.home_zone for a share that is about to be stored.
func (tx *txn) homeZone(s *tarnv1.Share, owner *tarnv1.Replica) string {
	switch wanted, old := WantedReplicas(s) > 0, tx.s.minVersion < Version12; {
	case old && !wanted:
		return ""
	case old:
		return cmp.Or(s.GetHomeZone(), owner.GetAvailabilityZone())
	case !wanted:
		return s.GetHomeZone()
	}
	var founder *tarnv1.Replica // tells the zone of a share from before Version12
	if l := s.GetFencing().GetLineage(); len(l) > 0 && l[0].GetEpoch() == 1 {
		founder, _ = tx.s.Replica(l[0].GetOwnerReplicaId())
	}
	return cmp.Or(s.GetHomeZone(), s.GetFirstZone(), founder.GetAvailabilityZone(), owner.GetAvailabilityZone())
}

// deletesSecondaries reports whether deleting a share may also delete its secondaries: it has no more
// replicas than tarn:replicas asks for, apart from extra ones, and none is being adopted or unmanaged.
func (s *state) deletesSecondaries(share *tarnv1.Share) bool {
	staying, extra := 0, false
	for r := range s.replicasOf(share.GetId()) {
		if Managing(r.GetStatus()) || Unmanaging(r.GetStatus()) {
			return false
		}
		if IsExtra(r) {
			extra = true
		} else if r.GetStatus() != tarnv1.Status_STATUS_DELETING {
			staying++
		}
	}
	return (extra || WantedReplicas(share) > 0) && staying <= max(WantedReplicas(share), 1)
}
