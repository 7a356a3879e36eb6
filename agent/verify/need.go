package verify

import (
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// settling is how long a new copy rests before its first comparison.
	settling = time.Minute
	// obstaclePause is how long an obstacle counts. A copy that is in doubt waits only for doubtPause, unless it would read much.
	obstaclePause = 24 * time.Hour
	doubtPause    = 5 * time.Minute
	// bookmarkPeriod is the longest period of a copy with Notes.Bookmarked. syncoid causes such a step in each run.
	bookmarkPeriod = 7 * 24 * time.Hour
)

// Need says how soon a copy has to be compared.
type Need int

// Needs. An urgent comparison ends a routine one on its pool.
const (
	NeedNone Need = iota
	NeedRoutine
	NeedUrgent
)

// Standing is all that decides the Need of a copy.
type Standing struct {
	Assignment *tarnv1.Assignment
	Notes      Notes
	Last       *tarnv1.Comparison
	Head       zfs.GUID
}

// Need returns the copy's need at a time.
func (s Standing) Need(now time.Time) Need {
	order, period := s.Assignment.GetVerifyOrderedAt(), s.Assignment.GetVerifyPeriod().AsDuration()
	// A clock that was set back must not put a comparison off.
	age := func(t time.Time) time.Duration { return now.Sub(t).Abs() }
	due, pause := false, obstaclePause
	if s.Notes.Doubt != 0 && !s.Obstacle().GetSourceUnreadable() {
		pause = doubtPause
	}
	if s.Notes.Bookmarked != 0 {
		period = min(period, bookmarkPeriod)
	}
	switch {
	case order != nil && !proto.Equal(order, s.Last.GetOrder()):
		return NeedUrgent
	case compared.Damaged(s.Last), s.Obstacle() != nil && age(s.Obstacle().GetAt().AsTime()) < pause:
	case s.Notes.Doubt != 0:
		return NeedUrgent
	case period == 0, s.Notes.Since.IsZero():
	case s.Last.GetAt() != nil:
		changed := zfs.GUID(s.Last.GetSnapshotGuid()) != s.Head || s.Last.GetSourceReplicaId() != s.Assignment.GetSource().GetReplicaId()
		due = changed && age(s.Last.GetAt().AsTime()) >= period
	case s.Notes.New:
		due = age(s.Notes.Since) >= settling
	default:
		due = age(s.Notes.Since) >= s.share(period)
	}
	if due {
		return NeedRoutine
	}
	return NeedNone
}

// Obstacle returns the obstacle of the last attempt, if that had the present source.
func (s Standing) Obstacle() *tarnv1.ComparisonObstacle {
	if o := s.Last.GetObstacle(); o.GetSourceReplicaId() == s.Assignment.GetSource().GetReplicaId() {
		return o
	}
	return nil
}

// share returns the part of a period after which an older copy is first compared. Those parts are spread evenly.
func (s Standing) share(period time.Duration) time.Duration {
	return time.Duration(xxhash.Sum64String(s.Assignment.GetReplicaId()) % uint64(period))
}
