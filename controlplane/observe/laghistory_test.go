package observe

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// TestLagHistoryKeepsTheWorstAndTheGaps samples for a day, and compares the points with all samples
// while they are merged and dropped.
func TestLagHistoryKeepsTheWorstAndTheGaps(t *testing.T) {
	t.Parallel()
	lagAt := func(second int) *durationpb.Duration {
		if second%3600 >= 3000 {
			return nil
		}
		return durationpb.New(time.Duration(second*7919%1009) * time.Second)
	}
	h, start := newLagHistory(), time.Unix(1e9, 0)
	for second := range 24 * 3600 {
		now := start.Add(time.Duration(second) * time.Second)
		h.Record(now, maps.All(map[string]*tarnv1.ReplicaObservation{"a": {Lag: lagAt(second)}, "never": nil}))
		if second%701 != 0 {
			continue
		}
		since, interval, points := h.Of([]*tarnv1.Replica{{Id: "a"}, {Id: "never"}})
		if now.Sub(since) < min(now.Sub(start), 6*time.Hour) || len(points[0]) != int(now.Sub(since)/interval)+1 {
			t.Fatalf("second %d: %d points of %s since %s", second, len(points[0]), interval, since.Sub(start))
		}
		for i, got := range points[0] {
			var want *durationpb.Duration
			from := int((since.Sub(start) + time.Duration(i)*interval).Seconds())
			for s := from; s < from+int(interval.Seconds()) && s <= second; s++ {
				if lag := lagAt(s); lag != nil && lag.AsDuration() >= want.AsDuration() {
					want = lag
				}
			}
			if (got.GetLag() == nil) != (want == nil) || got.GetLag().AsDuration() != want.AsDuration() || points[1][i].GetLag() != nil {
				t.Fatalf("second %d, point %d: %v and %v, want %v and a gap", second, i, got, points[1][i], want)
			}
		}
	}
	h.Forget("a")
	h.Record(start.Add(100*time.Hour), maps.All(map[string]*tarnv1.ReplicaObservation{"never": nil}))
	if len(h.replicas) != 0 {
		t.Errorf("memory is kept for %d replicas that are deleted or never had a lag", len(h.replicas))
	}
}

func TestLagPoint(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for lag, want := range map[time.Duration]time.Duration{0: 0, time.Millisecond: lagUnit, time.Second: time.Second, year: year, 100 * year: (1<<31 - 2) * lagUnit} {
		for _, minimum := range []bool{false, true} {
			got := newLagPoint(&tarnv1.ReplicaObservation{Lag: durationpb.New(lag), LagIsMinimum: minimum}).message()
			if got.GetLag() == nil || got.GetLag().AsDuration() != want || got.GetLagIsMinimum() != minimum {
				t.Errorf("%s, minimum %v: %v", lag, minimum, got)
			}
		}
	}
}

func TestIdleCopyNeedsNoSamples(t *testing.T) {
	t.Parallel()
	h, start := newLagHistory(), time.Unix(1e9, 0)
	for i, sample := range []map[string]*tarnv1.ReplicaObservation{{"a": {Lag: durationpb.New(0)}}, nil, nil, {"a": nil}, nil} {
		h.Record(start.Add(time.Duration(i)*shortestInterval), maps.All(sample))
	}
	if got := h.replicas["a"].points[:h.used]; !slices.Equal(got, []lagPoint{noLag, noLag, noLag, 0, 0}) {
		t.Errorf("want three points without lag, and then a gap: %v", got)
	}
}

func TestLagHistoryFillsTheIntervalsThatABusyLeaderSkips(t *testing.T) {
	h, start := newLagHistory(), time.Unix(1e9, 0)
	for _, passed := range []time.Duration{0, 17 * time.Second} {
		h.Record(start.Add(passed), maps.All(map[string]*tarnv1.ReplicaObservation{
			"dead": {Lag: durationpb.New(time.Minute + passed)}, "idle": {Lag: durationpb.New(0)},
		}))
	}
	_, _, points := h.Of([]*tarnv1.Replica{{Id: "dead"}, {Id: "idle"}})
	for i, want := range []time.Duration{60, 70, 75, 77} {
		if got := points[0][i].GetLag().AsDuration(); got != want*time.Second || points[1][i].GetLag() == nil {
			t.Errorf("interval %d has %s and %v", i, got, points[1][i])
		}
	}
}
