package replicate

import (
	"slices"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// completeUntil returns the time up to which a snapshot has the share's writes. A former owner may have taken it after it
// was replaced, and it then lacks all writes of the later epochs. Another tool's snapshot of a copy has no more than the one before.
func (s *state) completeUntil(v zfs.Version) time.Time {
	if shared, ok := s.f.versions.Find(s.tail.shared); ok && s.following() && s.mayBeTail() && v.GUID == s.f.versions.Newest().GUID {
		v = shared
	}
	if s.isOfDiscardedLog(v) {
		return s.beforeDiscardedLog(v)
	}
	epoch := s.epochOf(v)
	for _, e := range s.a.GetLineage() {
		if epoch != 0 && e.GetEpoch() > epoch && e.GetAt() != nil && e.GetAt().AsTime().Before(v.Creation) && e.GetBaseGuid() != uint64(v.GUID) {
			return e.GetAt().AsTime()
		}
	}
	return v.Creation
}

// epochOf returns the epoch of a snapshot, or 0. If its name does not say, as with another tool's, that of the last earlier
// one counts.
func (s *state) epochOf(v zfs.Version) uint64 {
	for _, earlier := range slices.Backward(s.f.versions) {
		if epoch := naming.Epoch(earlier.Name, s.a.GetShareId()); epoch != 0 && earlier.CreateTXG <= v.CreateTXG {
			return epoch
		}
	}
	return naming.Epoch(v.Name, s.a.GetShareId())
}

// isOfDiscardedLog reports whether this replica took a snapshot as the owner in a log that was discarded after two
// takeovers. The surviving lineage gives that epoch, or the next one it has, to another replica.
func (s *state) isOfDiscardedLog(v zfs.Version) bool {
	epoch, lineage := s.epochOf(v), s.a.GetLineage()
	i := slices.IndexFunc(lineage, func(e *tarnv1.LineageEntry) bool { return e.GetEpoch() >= epoch })
	accepted := slices.ContainsFunc(lineage, func(e *tarnv1.LineageEntry) bool { return e.GetBaseGuid() == uint64(v.GUID) })
	takenHere := len(s.f.received) > 0 && !s.f.received.Has(v.CreateTXG)
	return i > 0 && takenHere && !accepted && s.pulledIn < epoch && lineage[i].GetOwnerReplicaId() != s.a.GetReplicaId()
}

// beforeDiscardedLog is completeUntil for a snapshot of a discarded log. It has the share's writes only up to the last
// snapshot of the surviving history.
func (s *state) beforeDiscardedLog(v zfs.Version) time.Time {
	for _, earlier := range slices.Backward(s.f.versions) {
		if earlier.CreateTXG < v.CreateTXG && naming.Epoch(earlier.Name, s.a.GetShareId()) != 0 && !s.isOfDiscardedLog(earlier) {
			return s.completeUntil(earlier)
		}
	}
	return s.a.GetLineage()[0].GetAt().AsTime()
}
