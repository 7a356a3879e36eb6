package observe

import (
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// ReplicaSeen is the last report on a replica. Treat it as immutable.
type ReplicaSeen struct {
	HostID string
	// At is when the report arrived.
	At     time.Time
	Report *tarnv1.ReplicaReport
	// Stale is true if the agent has started again and not reported on this replica since. Only
	// the lag still counts then.
	Stale bool

	// Moved is when the newest snapshot or the count of received bytes last changed.
	Moved time.Time
	// Stepped is when the replica last took a step of a promotion.
	Stepped time.Time

	// lag is the last reported lag. It arrived at lagAt in epoch lagEpoch, which may have ended since.
	// lagAt is zero if no lag was reported.
	lag      time.Duration
	lagAt    time.Time
	lagEpoch uint64
	// lagAge is the known age of the report with the lag, when that arrived.
	lagAge time.Duration
	// withData is the last record that had a newest snapshot, while the reports have none, as when the pool is lost.
	withData *ReplicaSeen
	// Unmeasured is since when its reports have had no lag, or zero.
	Unmeasured time.Time
	// equalAt is when the replica was last known to have the share's live data, or zero if that is
	// unknown. asOwner means that it was the writable replica then, and so measured no lag.
	equalAt time.Time
	asOwner bool

	// Idle is since when the host has reported that clients cannot write to the replica. It is
	// zero while they can.
	Idle time.Time

	// marks are the newest snapshots of an active replica, oldest first.
	marks []mark
}

// stepped reports whether a replica was unmounted, or has confirmed its part of a promotion, between two reports.
func stepped(old, r *tarnv1.ReplicaReport) bool {
	return old.GetMountpoint() != "" && r.GetMountpoint() == "" || old.GetDemoteAck() == nil && r.GetDemoteAck() != nil ||
		old.GetCheckedOpId() == "" && r.GetCheckedOpId() != ""
}

// wentBack reports whether a replica has gone back to an earlier state between two reports: to its group's instant, to
// the base of data that it has put aside, or by another program's rollback.
func wentBack(old, r *tarnv1.ReplicaReport) bool {
	earlier := r.GetHeadCreatedAt().AsTime().Before(old.GetHeadCreatedAt().AsTime())
	atFork := slices.ContainsFunc(r.GetDivergentCopies(), func(d *tarnv1.DivergentCopy) bool { return d.GetBaseGuid() == r.GetHeadGuid() })
	return earlier && (r.GetAtInstant() || r.GetLostHead()) || atFork && (earlier || len(r.GetDivergentCopies()) > len(old.GetDivergentCopies()))
}

// newSeen builds the record for a new report. If the report has no lag, it carries the previous lag
// over, which stays valid across a restart of the agent. It drops that lag while the replica's data is
// gone, or if its newest snapshot has changed under another epoch. In a new epoch the source may be
// another one, so only BehindSince uses a lag from an earlier epoch.
func newSeen(hostID string, r *tarnv1.ReplicaReport, old *ReplicaSeen, now time.Time) *ReplicaSeen {
	seen := &ReplicaSeen{HostID: hostID, At: now, Report: r, Moved: now}
	if old != nil && old.HostID == hostID && old.Report.GetHeadGuid() == r.GetHeadGuid() &&
		old.Report.GetTransfer().GetDoneBytes() == r.GetTransfer().GetDoneBytes() {
		seen.Moved = old.Moved
	}
	if seen.Stepped = now; old != nil && !stepped(old.Report, r) {
		seen.Stepped = old.Stepped
	}
	if !r.GetWritable() {
		seen.Idle = now
		if old != nil && old.HostID == hostID && !old.Idle.IsZero() {
			seen.Idle = old.Idle
		}
	}
	if r.GetLag() == nil && !r.GetWritable() {
		seen.Unmeasured = now
		if old != nil && old.HostID == hostID && !old.Unmeasured.IsZero() {
			seen.Unmeasured = old.Unmeasured
		}
	}
	seen.addMark(old)
	if old != nil && wentBack(old.Report, r) {
		old = nil // the last lag is too short
	}
	switch {
	case r.GetLag() != nil || r.GetWritable():
		seen.equalAt, seen.asOwner = now.Add(-r.GetLag().AsDuration()), r.GetLag() == nil
	case old != nil && old.HostID == hostID:
		seen.equalAt, seen.asOwner = old.equalAt, old.asOwner
	}
	seen.carryLag(old)
	return seen
}

// carryLag sets the lag of a new record from its report, or else from the former record, which may be nil.
func (r *ReplicaSeen) carryLag(old *ReplicaSeen) {
	head, epoch := r.Report.GetHeadGuid(), r.Report.GetObservedEpoch()
	if old != nil && old.withData != nil && (head == 0 || head == old.withData.Report.GetHeadGuid()) {
		old = old.withData
	}
	switch {
	case r.Report.GetLag() != nil:
		r.lag, r.lagAt, r.lagEpoch = r.Report.GetLag().AsDuration(), r.At, epoch
	case old == nil || old.HostID != r.HostID:
	case head == 0 && old.Report.GetHeadGuid() != 0:
		r.withData = old
	case head == 0:
	case epoch == 0, epoch == old.lagEpoch, epoch > old.lagEpoch && head == old.Report.GetHeadGuid():
		r.lag, r.lagAt, r.lagEpoch, r.lagAge = old.lag, old.lagAt, old.lagEpoch, old.lagAge
	}
}
