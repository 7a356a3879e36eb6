package replicate

import (
	"slices"
	"strings"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// unsent reports whether a replica that is being deleted may have data that no other replica has, because it was active
// in an earlier epoch, was never demoted, and has not followed its successor.
func (s *state) unsent() bool {
	if !s.a.GetKeepUnsent() {
		return false
	}
	if s.f.marks.Role == inventory.RolePrimary {
		return s.f.marks.Epoch < s.a.GetEpoch()
	}
	// A former owner is marked as a copy before it has reached its source.
	last := s.lastUnreceived()
	base, wasOwner := s.successorBase()
	return strings.HasPrefix(last.Name, naming.DivergentPrefix) || wasOwner && last.GUID != 0 && last.GUID != base
}

// lastUnreceived returns the newest snapshot from before the dataset became a copy. It returns no snapshot if the
// dataset has received one of tarn's since.
func (s *state) lastUnreceived() zfs.Version {
	for _, v := range slices.Backward(s.f.versions.Snapshots()) {
		if !s.f.received.Has(v.CreateTXG) {
			return v
		}
		if !naming.IsForeign(v.Name) {
			break
		}
	}
	return zfs.Version{}
}

// successorBase returns the snapshot with which the next owner after this replica began, and whether there was one.
func (s *state) successorBase() (base zfs.GUID, wasOwner bool) {
	lineage := s.a.GetLineage()
	for i := 1; i < len(lineage); i++ {
		if lineage[i-1].GetOwnerReplicaId() == s.a.GetReplicaId() {
			base, wasOwner = zfs.GUID(lineage[i].GetBaseGuid()), true
		}
	}
	return base, wasOwner
}
