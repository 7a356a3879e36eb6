package observe

import (
	"iter"
	"maps"
	"math"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// A history begins with short intervals. When it is full, neighbouring points are merged, until they
// have the longest interval; then the oldest point is dropped. So a replica costs 576 bytes of points
// and about 100 of bookkeeping however long the leader runs: 70 MB for 100,000 replicas.
const (
	lagPoints        = 144
	shortestInterval = 5 * time.Second
	longestInterval  = 32 * shortestInterval // lagPoints of them are 6.4 hours
	lagUnit          = 100 * time.Millisecond
)

// lagPoint is a lag in four bytes, encoded so that a worse lag is a larger number. It is 0 if the lag is
// unknown. Otherwise the lowest bit marks a lower bound, and the other bits are 1 + the lag in lagUnit.
type lagPoint uint32

const noLag lagPoint = 1 << 1

func newLagPoint(o *tarnv1.ReplicaObservation) lagPoint {
	if o.GetLag() == nil {
		return 0
	}
	lag := min(max(0, o.GetLag().AsDuration()), (math.MaxInt32-1)*lagUnit)
	p := lagPoint(1+(lag+lagUnit-1)/lagUnit) << 1
	if o.GetLagIsMinimum() {
		p |= 1
	}
	return p
}

// before returns the lag that a replica had at least, some time before it had p. It is unknown if p is shorter than that time.
func (p lagPoint) before(d time.Duration) lagPoint {
	if less := lagPoint(d/lagUnit) << 1; p >= noLag+less {
		return p - less
	}
	return 0
}

func (p lagPoint) message() *tarnv1.LagPoint {
	if p == 0 {
		return &tarnv1.LagPoint{}
	}
	return &tarnv1.LagPoint{Lag: durationpb.New(time.Duration(p>>1-1) * lagUnit), LagIsMinimum: p&1 == 1}
}

// LagHistory holds the worst lag of each replica in each interval of the last hours.
type LagHistory struct {
	mu sync.Mutex
	// since is the beginning of the first interval, and used the number of intervals that have begun.
	since    time.Time
	used     int
	interval time.Duration
	replicas map[string]lagSeries
	// moving has the replicas whose last lag was not zero.
	moving map[string]struct{}
}

type lagSeries struct {
	points *[lagPoints]lagPoint
	// idle means that the lag is zero until a sample says otherwise.
	idle bool
}

func newLagHistory() *LagHistory {
	return &LagHistory{interval: shortestInterval, replicas: map[string]lagSeries{}, moving: map[string]struct{}{}}
}

// Lags returns the lag history of this leadership.
func (s *State) Lags() *LagHistory {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lags
}

// Record adds a sample: ids of replicas with their observations at now, which may be nil. It may leave out a replica
// whose lag is still zero. now must not go back.
func (h *LagHistory) Record(now time.Time, sample iter.Seq2[string, *tarnv1.ReplicaObservation]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.end()
	h.advance(now)
	first := h.used - 1 // the first interval that has no sample yet, or else the last
	if !before.IsZero() {
		first = min(first, max(0, int(before.Sub(h.since)/h.interval)))
	}
	h.moving = map[string]struct{}{}
	for id, o := range sample {
		h.add(id, newLagPoint(o), first, now)
	}
	if h.end().Equal(before) {
		return
	}
	for _, s := range h.replicas {
		for i := first; s.idle && i < h.used; i++ {
			s.points[i] = max(s.points[i], noLag)
		}
	}
}

// end returns when the last interval ends.
func (h *LagHistory) end() time.Time { return h.endOf(h.used - 1) }

func (h *LagHistory) endOf(i int) time.Time { return h.since.Add(time.Duration(i+1) * h.interval) }

// add stores a point in the last interval. The intervals from first on, which a busy leader has skipped, get the lag that
// follows from it.
func (h *LagHistory) add(id string, point lagPoint, first int, now time.Time) {
	points := h.replicas[id].points
	if points == nil && point == 0 {
		return
	} else if points == nil {
		points = new([lagPoints]lagPoint)
	}
	for i := first; i < h.used; i++ {
		points[i] = max(points[i], point.before(max(0, now.Sub(h.endOf(i)))))
	}
	if h.replicas[id] = (lagSeries{points, point == noLag}); point > noLag {
		h.moving[id] = struct{}{}
	}
}

// Moving returns the replicas whose lag changes by time alone.
func (h *LagHistory) Moving() map[string]struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.moving)
}

// Forget drops the points of a deleted replica.
func (h *LagHistory) Forget(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.replicas, id)
}

// advance makes the interval that contains now the last one.
func (h *LagHistory) advance(now time.Time) {
	if h.used == 0 {
		h.since = now
	}
	begun := func() int { return int(now.Sub(h.since)/h.interval) + 1 }
	for begun() > lagPoints && h.interval < longestInterval {
		h.interval *= 2
		for _, s := range h.replicas {
			for i := range lagPoints / 2 {
				s.points[i] = max(s.points[2*i], s.points[2*i+1])
			}
			clear(s.points[lagPoints/2:])
		}
	}
	if drop := begun() - lagPoints; drop > 0 {
		h.since = h.since.Add(time.Duration(drop) * h.interval)
		for _, s := range h.replicas {
			kept := copy(s.points[:], s.points[min(drop, lagPoints):])
			clear(s.points[kept:])
		}
	}
	h.used = begun()
}

// Of returns equally many points for each of the replicas. The first begins at since, which is zero
// before the first sample.
func (h *LagHistory) Of(replicas []*tarnv1.Replica) (since time.Time, interval time.Duration, points [][]*tarnv1.LagPoint) {
	h.mu.Lock()
	defer h.mu.Unlock()
	points = make([][]*tarnv1.LagPoint, len(replicas))
	for i, r := range replicas {
		var kept [lagPoints]lagPoint
		if s, ok := h.replicas[r.GetId()]; ok {
			kept = *s.points
		}
		for _, p := range kept[:h.used] {
			points[i] = append(points[i], p.message())
		}
	}
	return h.since, h.interval, points
}
