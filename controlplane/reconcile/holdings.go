package reconcile

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sort"

	tarnv1 "tarn/proto/tarn/v1"
)

// holdings are the lists of the replicas that stay, by their ids.
type holdings map[string]*tarnv1.SnapshotList

// finder finds a snapshot, or one that stands in for it, on a replica that stays.
type finder func(*tarnv1.ListedSnapshot) (replicaID string, found *tarnv1.ListedSnapshot)

// finder finds a snapshot, or a periodic state in its slot, on the replica that keeps it longest.
func (h holdings) finder() finder {
	type instance struct {
		replicaID string
		*tarnv1.ListedSnapshot
	}
	var periodic []instance
	byGUID := map[uint64][]instance{}
	for _, id := range slices.Sorted(maps.Keys(h)) {
		for _, snap := range h[id].GetSnapshots() {
			if byGUID[snap.GetGuid()] = append(byGUID[snap.GetGuid()], instance{id, snap}); snap.GetName() == "" {
				periodic = append(periodic, instance{id, snap})
			}
		}
	}
	slices.SortStableFunc(periodic, func(a, b instance) int { return cmp.Compare(a.GetTakenAt(), b.GetTakenAt()) })
	after := func(at int64) int {
		return sort.Search(len(periodic), func(i int) bool { return periodic[i].GetTakenAt() > at })
	}
	return func(snap *tarnv1.ListedSnapshot) (string, *tarnv1.ListedSnapshot) {
		all := byGUID[snap.GetGuid()]
		if slot := int64(snap.GetSlotSeconds()); slot > 0 {
			boundary := (snap.GetTakenAt() + slot - 1) / slot * slot
			all = slices.Concat(all, periodic[after(boundary-slot):after(boundary)])
		}
		if len(all) == 0 {
			return "", nil
		}
		best := slices.MaxFunc(all, func(a, b instance) int { return cmp.Compare(a.GetKeepSeconds(), b.GetKeepSeconds()) })
		return best.replicaID, best.ListedSnapshot
	}
}

// orSameFiles also accepts, for another tool's snapshot that expires, the newest periodic state of own with the same files.
// Another of that tool's snapshots will not do, since the tool may destroy it at any time.
func (find finder) orSameFiles(own *tarnv1.SnapshotList) finder {
	files := func(snap *tarnv1.ListedSnapshot) uint64 { return cmp.Or(snap.GetSameFilesAs(), snap.GetGuid()) }
	standIns := map[uint64]*tarnv1.ListedSnapshot{}
	for _, snap := range own.GetSnapshots() {
		exactly := &tarnv1.ListedSnapshot{Guid: snap.GetGuid()}
		if _, found := find(exactly); found != nil && found.GetName() == "" {
			standIns[files(snap)] = exactly
		}
	}
	return func(snap *tarnv1.ListedSnapshot) (string, *tarnv1.ListedSnapshot) {
		on, found := find(snap)
		if standIn := standIns[files(snap)]; found == nil && standIn != nil && snap.GetName() != "" && snap.GetKeepSeconds() != math.MaxUint32 {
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
