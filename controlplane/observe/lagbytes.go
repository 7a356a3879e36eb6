package observe

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// maxMarks limits how many snapshots of an active replica are remembered.
const maxMarks = 128

// mark records a snapshot that an active replica once reported as its newest. Marks serve to estimate
// how much data a secondary lacks.
type mark struct {
	guid    uint64
	created time.Time
	// number is the snapshot's position among those reported to this leader. used is the space that
	// the replica and its snapshots took at that time.
	number, used int64
}

// addMark carries the marks over from the previous report old, and adds one if the active replica has
// a new snapshot.
func (r *ReplicaSeen) addMark(old *ReplicaSeen) {
	if r.Report.GetObservedRole() != tarnv1.Role_ROLE_ACTIVE {
		return
	}
	next := mark{guid: r.Report.GetHeadGuid(), created: r.Report.GetHeadCreatedAt().AsTime(), used: r.Report.GetUsedBytes()}
	if old != nil && old.HostID == r.HostID && len(old.marks) > 0 {
		r.marks = old.marks
		last := r.marks[len(r.marks)-1]
		if last.guid == next.guid {
			return
		}
		next.number = last.number + 1
	}
	if next.guid == 0 {
		return
	}
	if len(r.marks) == maxMarks { // drop every second mark of the older half
		r.marks = slices.Clone(r.marks)
		for i := range maxMarks / 4 {
			r.marks = slices.Delete(r.marks, i+1, i+2)
		}
	}
	r.marks = append(slices.Clip(r.marks), next)
}

// aheadOf returns lower bounds of the bytes and snapshots that the active replica r has and the
// secondary lacks. bytes is -1 if unknown.
func (r *ReplicaSeen) aheadOf(copied *tarnv1.ReplicaReport) (bytes, snapshots int64) {
	dirty, t := r.Report.GetDirtyBytes(), copied.GetTransfer()
	switch {
	case dirty < 0 || r.Report.GetHeadGuid() == 0:
		return -1, 0
	case copied.GetHeadGuid() == r.Report.GetHeadGuid():
		return dirty, 0
	}
	rest, used := max(0, t.GetExpectedBytes()-t.GetDoneBytes())+dirty, r.Report.GetUsedBytes()
	switch {
	case copied.GetHeadGuid() == 0: // it lacks everything
	case len(r.marks) == 0: // the owner has not reported the active role yet
		used = 0
	default:
		m := r.markOf(copied)
		used, snapshots = used-m.used, r.marks[len(r.marks)-1].number-m.number
	}
	if bytes = max(rest, used-t.GetDoneBytes()); bytes <= dirty {
		return -1, snapshots // the size of the missing snapshots is unknown
	}
	return bytes, snapshots
}

// markOf returns the mark of a secondary's newest snapshot, or else the last mark before that
// snapshot. For a secondary older than all marks it returns the first.
func (r *ReplicaSeen) markOf(copied *tarnv1.ReplicaReport) mark {
	found, at := r.marks[0], copied.GetHeadCreatedAt().AsTime()
	for _, m := range r.marks {
		if m.guid == copied.GetHeadGuid() || m.created.Before(at) {
			found = m
		}
	}
	return found
}
