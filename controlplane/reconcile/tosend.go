package reconcile

import (
	"time"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// soon is how long it may take to send the rest while nobody may write.
	soon = time.Second
	// endless is the time for a rest that nobody has measured yet.
	endless = time.Hour
)

// toSend is how long it takes to send what a target lacks of its owner's data, at the rate
// that the share is limited to, or that is measured. It is not known where neither is.
func (r *round) toSend(s *shareFacts, target *tarnv1.Replica) (takes time.Duration, known bool) {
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

// stopsBriefly reports that writes would be refused only for a short time if the owner stopped
// now.
func (r *round) stopsBriefly(s *shareFacts, target *tarnv1.Replica, lag time.Duration) bool {
	takes, known := r.toSend(s, target)
	switch {
	case lacksNothing(s, target):
		return true
	case !known:
		return lag <= r.enough(s)
	case r.now.Sub(s.fencing.GetPreparing().GetSince().AsTime()) < catchUpTime:
		return takes <= soon
	}
	return takes <= littleBehind
}

// lacksNothing reports that the target has the owner's newest snapshot, and that nothing was written
// after that. The owner's host has looked since the preparation began. The target's own lag says
// this only with its next regular report.
func lacksNothing(s *shareFacts, target *tarnv1.Replica) bool {
	owner := s.report(s.owner())
	return owner.GetInUse().GetOpId() == s.fencing.GetPreparing().GetOpId() && owner.GetIdle() &&
		owner.GetHeadGuid() == s.report(target.GetId()).GetHeadGuid()
}
