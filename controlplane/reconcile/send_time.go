package reconcile

import (
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// soon is the acceptable time for sending the remaining data while writes are blocked.
	soon = time.Second
	// endless stands in for the send time of a backlog whose size has not been measured yet.
	endless = time.Hour
)

// sendTime estimates how long it takes to send the data that a target lacks, at the lower of the
// share's rate limit and the measured rate. known is false if there is no rate or the amount is
// unknown.
func (r *round) sendTime(s *shareFacts, target *tarnv1.Replica) (takes time.Duration, known bool) {
	report, owner := s.report(target.GetId()), s.report(s.owner())
	transfer := report.GetTransfer()
	limit := extraspec.RateLimit(s.GetExtraSpecs())
	rate := float64(limit)
	if measured := transfer.GetBytesPerSecond(); measured > 0 && (limit == 0 || measured < rate) {
		rate = measured
	}
	bytes := owner.GetDirtyBytes() // in no snapshot yet
	if owner == nil || bytes < 0 || rate <= 0 {
		return 0, false
	}
	switch {
	case transfer.GetExpectedBytes() > 0:
		bytes += max(0, transfer.GetExpectedBytes()-transfer.GetDoneBytes())
	case report.GetLagSnapshots() > 0:
		return endless, limit > 0
	}
	return time.Duration(float64(bytes) / rate * float64(time.Second)), true
}

// stopsBriefly reports whether writes would be blocked only briefly if the owner stopped now.
func (r *round) stopsBriefly(s *shareFacts, target *tarnv1.Replica, lag time.Duration) bool {
	takes, known := r.sendTime(s, target)
	switch {
	case lacksNothing(s, target):
		return true
	case !known:
		return lag <= r.acceptableLag(s)
	case r.now.Sub(s.fencing.GetPreparing().GetSince().AsTime()) < catchUpTime:
		return takes <= soon
	}
	return takes <= littleBehind
}

// lacksNothing reports whether the target has the owner's newest snapshot and nothing was written
// after it, according to an owner's report from after the preparation began. The target's own lag
// would show this only with its next regular report.
func lacksNothing(s *shareFacts, target *tarnv1.Replica) bool {
	owner := s.report(s.owner())
	return owner.GetInUse().GetOpId() == s.fencing.GetPreparing().GetOpId() && owner.GetIdle() &&
		owner.GetHeadGuid() == s.report(target.GetId()).GetHeadGuid()
}
