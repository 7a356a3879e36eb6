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
	// roundTimePerMember lengthens the wait for a round of a tree, for each busy member.
	roundTimePerMember = time.Second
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
	case !known && s.GetGroupId() != "" && r.hasRound(s, target): // its owner takes no other one while the changes are small
		return true
	case !known:
		return lag <= r.acceptableLag(s)
	case r.preparedFor(s) < catchUpTime:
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

// awaitsRound reports whether a tree is not stopped yet because a round of its snapshots is about to be sent, or on its way.
// Those streams would lengthen the pause. The wait is limited, since the rounds of large changes have no rest between them.
func (r *round) awaitsRound(s *shareFacts, target *tarnv1.Replica) bool {
	if s.GetTree() == nil {
		return false
	}
	patience := littleBehind + roundTimePerMember*time.Duration(r.progressOf(s).busy)
	if r.preparedFor(s) >= patience || r.timeLeft(s) <= catchUpTime {
		return false
	}
	for m, beside := range r.takers(s, target) {
		if !r.hasRound(m, beside) {
			return true
		}
	}
	return !r.hasRound(s, target)
}

// hasRound reports whether the target has the owner's newest snapshot, and all that was written before the preparation.
func (r *round) hasRound(s *shareFacts, target *tarnv1.Replica) bool {
	seen := s.heard(target.GetId())
	if seen == nil || seen.Report.GetHeadGuid() != s.report(s.owner()).GetHeadGuid() {
		return false
	}
	return lacksNothing(s, target) || seen.Report.GetLag().AsDuration()+r.obs.Now.Sub(seen.At) <= r.preparedFor(s)
}
