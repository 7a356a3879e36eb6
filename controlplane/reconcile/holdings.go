package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// holdings are the lists of the replicas that stay, by their ids.
type holdings map[string]*tarnv1.SnapshotList

// finder finds a snapshot, or one that stands in for it, on a replica that stays.
type finder func(*tarnv1.ListedSnapshot) (replicaID string, found *tarnv1.ListedSnapshot)

// finder finds a snapshot by its GUID, on the replica that keeps it longest. A state that is near in time does not stand
// in for it: a file may be in only one of the two.
func (h holdings) finder() finder {
	type instance struct {
		replicaID string
		*tarnv1.ListedSnapshot
	}
	best := map[uint64]instance{}
	for _, id := range slices.Sorted(maps.Keys(h)) {
		for _, snap := range h[id].GetSnapshots() {
			if other, found := best[snap.GetGuid()]; !found || other.GetKeepSeconds() < snap.GetKeepSeconds() {
				best[snap.GetGuid()] = instance{id, snap}
			}
		}
	}
	return func(snap *tarnv1.ListedSnapshot) (string, *tarnv1.ListedSnapshot) {
		found := best[snap.GetGuid()]
		return found.replicaID, found.ListedSnapshot
	}
}

// replaces reports whether the active replica has a periodic state after the last one of a copy, and before the next
// boundary. The copy's policy keeps that last one only because the copy has stopped receiving.
func replaces(active *tarnv1.SnapshotList, last *tarnv1.ListedSnapshot) bool {
	slot := int64(last.GetSlotSeconds())
	if slot == 0 || last.GetName() != "" {
		return false
	}
	boundary := (last.GetTakenAt() + slot - 1) / slot * slot
	return slices.ContainsFunc(active.GetSnapshots(), func(later *tarnv1.ListedSnapshot) bool {
		inSlot := later.GetTakenAt() > last.GetTakenAt() && later.GetTakenAt() <= boundary
		return inSlot && later.GetName() == "" && later.GetKeepSeconds() >= last.GetKeepSeconds()
	})
}

// orSameFiles also accepts, for a snapshot that expires, the newest periodic state of own with the same files. Another
// tool's snapshot will not do, since the tool may destroy it at any time.
func (find finder) orSameFiles(own *tarnv1.SnapshotList) finder {
	files := func(snap *tarnv1.ListedSnapshot) uint64 { return cmp.Or(snap.GetSameFilesAs(), snap.GetGuid()) }
	standIns := map[uint64]*tarnv1.ListedSnapshot{}
	for _, snap := range own.GetSnapshots() {
		if _, found := find(snap); found != nil && found.GetName() == "" {
			standIns[files(snap)] = snap
		}
	}
	return func(snap *tarnv1.ListedSnapshot) (string, *tarnv1.ListedSnapshot) {
		on, found := find(snap)
		if standIn := standIns[files(snap)]; found == nil && standIn != nil && snap.GetKeepSeconds() != math.MaxUint32 {
			return find(standIn)
		}
		return on, found
	}
}

// behind reports whether one of the replicas has received nothing as new as a periodic state.
func (h holdings) behind(snap *tarnv1.ListedSnapshot) bool {
	for _, list := range h {
		if snap.GetName() == "" && newest(list).GetTakenAt() < snap.GetTakenAt() && !hasBase(list, snap.GetGuid()) {
			return true
		}
	}
	return false
}

// newest returns the last snapshot of a list, or nil.
func newest(list *tarnv1.SnapshotList) *tarnv1.ListedSnapshot {
	if all := list.GetSnapshots(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// hasBase reports whether a replica could send an increment from this GUID.
func hasBase(list *tarnv1.SnapshotList, guid uint64) bool {
	return slices.Contains(list.GetBookmarks(), guid) ||
		slices.ContainsFunc(list.GetSnapshots(), func(snap *tarnv1.ListedSnapshot) bool { return snap.GetGuid() == guid })
}
