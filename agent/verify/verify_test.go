package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	equal      = tarnv1.ComparisonResult_COMPARISON_RESULT_EQUAL
	different  = tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT
	unsafe     = tarnv1.ComparisonResult_COMPARISON_RESULT_UNSAFE_BLOCKS
	unreadable = tarnv1.ComparisonResult_COMPARISON_RESULT_UNREADABLE
)

// compare merges two lists, which end with these errors.
func compare(own, source []zfs.Digest, ownEnd, sourceEnd error) (Finding, error) {
	var list iter.Seq2[zfs.Digest, error] = func(yield func(zfs.Digest, error) bool) {
		if !slices.ContainsFunc(own, func(d zfs.Digest) bool { return !yield(d, nil) }) && ownEnd != nil {
			yield(zfs.Digest{}, ownEnd)
		}
	}
	return Compare(list, func() (d zfs.Digest, err error) {
		if len(source) == 0 {
			return d, sourceEnd
		}
		d, source = source[0], source[1:]
		return d, nil
	})
}

func TestCompareFindsEachDifference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var sides [2][]zfs.Digest
		var want []uint64
		for object := range rapid.Uint64Range(0, 30).Draw(t, "objects") {
			sums := rapid.SampledFrom([][2]uint64{{1, 1}, {1, 1}, {0, 0}, {1, 2}, {0, 1}, {1, 0}}).Draw(t, "sums")
			for side, sum := range sums {
				if sum != 0 {
					sides[side] = append(sides[side], zfs.Digest{Object: object + 1, Sum: sum})
				}
			}
			if sums[0] != sums[1] {
				want = append(want, object+1)
			}
		}
		got, err := compare(sides[0], sides[1], nil, io.EOF)
		if err != nil || got.Count != int64(len(want)) || !slices.Equal(got.Objects, want[:min(len(want), 10)]) || (got.Result == equal) != (len(want) == 0) {
			t.Fatalf("%+v, %v; want %v", got, err, want)
		}
		cut := sides[1][:rapid.IntRange(0, len(sides[1])).Draw(t, "cut")]
		if got, err := compare(sides[0], cut, nil, io.ErrUnexpectedEOF); err == nil {
			t.Fatalf("a source that broke off gave %+v", got)
		}
		if got, err := compare(sides[0], sides[1], context.Canceled, io.EOF); err == nil {
			t.Fatalf("a copy that broke off gave %+v", got)
		}
	})
}

func TestCompareJudgesBlockSizes(t *testing.T) {
	file := func(object, sum uint64, block uint32, shape zfs.Shape) zfs.Digest {
		return zfs.Digest{Object: object, Sum: sum, Block: block << 10, Shape: shape}
	}
	small, large, whole := file(1, 1, 128, zfs.ShapeBlocks), file(1, 1, 256, zfs.ShapeBlocks), file(1, 1, 512, zfs.ShapeOneBlock)
	for name, c := range map[string]struct {
		own, source []zfs.Digest
		want        tarnv1.ComparisonResult
		mixed       bool
	}{
		"the same":                  {[]zfs.Digest{small}, []zfs.Digest{small}, equal, false},
		"the copy has kept smaller": {[]zfs.Digest{small}, []zfs.Digest{whole}, equal, true},
		"it would be emptied":       {[]zfs.Digest{whole}, []zfs.Digest{small}, unsafe, false},
		"it would refuse":           {[]zfs.Digest{large}, []zfs.Digest{small}, unsafe, false},
		"nothing to empty":          {[]zfs.Digest{file(1, 1, 512, zfs.ShapeEmpty)}, []zfs.Digest{small}, equal, true},
		"a difference is worse":     {[]zfs.Digest{whole, file(2, 1, 0, 0)}, []zfs.Digest{small, file(2, 2, 0, 0)}, different, false},
	} {
		if got, err := compare(c.own, c.source, nil, io.EOF); err != nil || got.Result != c.want || got.Blocks.Mixed != c.mixed || got.Count > 1 {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	if got, err := compare(nil, nil, zfs.ErrUnreadable, io.EOF); err != nil || got.Result != unreadable {
		t.Errorf("a copy that cannot be read: %+v, %v", got, err)
	}
	if got, err := compare([]zfs.Digest{small}, nil, nil, zfs.ErrUnreadable); !errors.Is(err, zfs.ErrUnreadable) {
		t.Errorf("a source that cannot be read: %+v, %v", got, err)
	}
}

func TestNeed(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }
	last := func(result tarnv1.ComparisonResult, age time.Duration, snapshot uint64) *tarnv1.Comparison {
		return &tarnv1.Comparison{Result: result, At: ago(age), SnapshotGuid: snapshot, SourceReplicaId: "a"}
	}
	blocked := func(age time.Duration, source string) *tarnv1.Comparison {
		return &tarnv1.Comparison{Obstacle: &tarnv1.ComparisonObstacle{At: ago(age), SourceReplicaId: source}}
	}
	old, doubt := Notes{Since: now.Add(-100 * day)}, Notes{Doubt: 5}
	bookmarked := Notes{Since: old.Since, Bookmarked: 5}
	for name, c := range map[string]struct {
		notes  Notes
		last   *tarnv1.Comparison
		period time.Duration
		order  *timestamppb.Timestamp
		want   Need
	}{
		"just filled":           {Notes{Since: now, New: true}, nil, 90 * day, nil, NeedNone},
		"filled":                {Notes{Since: now.Add(-time.Minute), New: true}, nil, 90 * day, nil, NeedRoutine},
		"a source of 0.9":       {Notes{}, nil, 90 * day, nil, NeedNone},
		"within the period":     {old, last(equal, 89*day, 1), 90 * day, nil, NeedNone},
		"after the period":      {old, last(equal, 90*day, 1), 90 * day, nil, NeedRoutine},
		"sent from a bookmark":  {bookmarked, last(equal, 7*day, 1), 90 * day, nil, NeedRoutine},
		"and again soon after":  {bookmarked, last(equal, 6*day, 1), 90 * day, nil, NeedNone},
		"the clock went back":   {old, last(equal, -400*day, 1), 90 * day, nil, NeedRoutine},
		"unchanged":             {old, last(equal, 900*day, 7), 90 * day, nil, NeedNone},
		"off":                   {old, nil, 0, nil, NeedNone},
		"off, and ordered":      {old, last(equal, 0, 7), 0, ago(0), NeedUrgent},
		"the order is answered": {old, &tarnv1.Comparison{Order: ago(0)}, 0, ago(0), NeedNone},
		"off, and in doubt":     {doubt, last(equal, 0, 7), 0, nil, NeedUrgent},
		"damaged":               {doubt, last(different, 900*day, 1), 90 * day, nil, NeedNone},
		"an obstacle":           {old, blocked(time.Hour, "a"), 90 * day, nil, NeedNone},
		"an old obstacle":       {old, blocked(day, "a"), 90 * day, nil, NeedRoutine},
		"an obstacle, in doubt": {doubt, blocked(time.Minute, "a"), 0, nil, NeedNone},
		"and a little later":    {doubt, blocked(5*time.Minute, "a"), 0, nil, NeedUrgent},
		"that of another owner": {doubt, blocked(time.Minute, "b"), 0, nil, NeedUrgent},
		"another source":        {old, &tarnv1.Comparison{Result: equal, At: ago(90 * day), SnapshotGuid: 7}, 90 * day, nil, NeedRoutine},
		"after two promotions":  {old.Promoted(2, false).Demoted(), nil, 90 * day, nil, NeedRoutine},
	} {
		a := &tarnv1.Assignment{VerifyPeriod: durationpb.New(c.period), VerifyOrderedAt: c.order, Source: &tarnv1.Source{ReplicaId: "a"}}
		if got := (Standing{a, c.notes, c.last, 7}).Need(now); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
	for _, days := range []int{0, 9, 45, 90} {
		due := 0
		for i := range 1000 {
			a := &tarnv1.Assignment{ReplicaId: fmt.Sprintf("0198c0de-0000-7000-8000-%012x", i), VerifyPeriod: durationpb.New(90 * day)}
			due += int(Standing{Assignment: a, Notes: Notes{Since: now.Add(-time.Duration(days) * day)}}.Need(now))
		}
		if want := 1000 * days / 90; due < want*8/10 || due > want*12/10 {
			t.Errorf("%d of 1000 older copies are due %d days after the upgrade", due, days)
		}
	}
}

func TestGateAdmitsOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, turns := &Gate{}, make(chan *Turn, 3)
		enter := func(replica string, urgent bool) {
			go func() { turn, _ := g.Enter(t.Context(), replica, urgent); turns <- turn }()
			synctest.Wait()
		}
		enter("first", false)
		enter("second", false)
		first := <-turns
		if _, err := g.TryEnter(t.Context(), "guest", false); len(turns) > 0 || !errors.Is(err, ErrTaken) || first.Read(1) != nil {
			t.Fatalf("%d more were admitted, a guest got %v", len(turns), err)
		}
		if enter("urgent", true); !errors.Is(first.Read(1), ErrEnded) || len(turns) > 0 {
			t.Fatal("an urgent comparison does not end a routine one, or does not wait for its end")
		}
		for _, want := range []string{"urgent", "second"} {
			first.Leave()
			if first = <-turns; first.replica != want {
				t.Fatalf("%s has the turn of %s", first.replica, want)
			}
		}
		first.Begin(7)
		if g.End("other", 0); g.Reads("second") != 7 || g.Reads("other") != 0 || first.Read(1) != nil {
			t.Error("replicas are mixed up")
		}
		if g.End("second", 0); !errors.Is(first.Read(1), ErrEnded) {
			t.Error("it goes on after End")
		}
		first.Leave()
	})
}

func TestComparisonMakesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ejecting atomic.Bool
		g := &Gate{Traffic: &Traffic{}, Ejecting: ejecting.Load}
		turn, _ := g.Enter(t.Context(), "a", true)
		took := func(traffic func()) time.Duration {
			begun := time.Now()
			for range 100 {
				<-time.After(10 * time.Millisecond) // the work
				traffic()
				_ = turn.Read(1)
			}
			return time.Since(begun)
		}
		if alone, beside := took(func() {}), took(g.Traffic.Moved); alone != time.Second || beside != 4*time.Second {
			t.Errorf("a second of work takes %v alone, and %v beside streams", alone, beside)
		}
		ejecting.Store(true)
		<-turn.Context().Done()
		turn.Leave()
		if _, err := g.Enter(t.Context(), "a", true); !errors.Is(err, ErrEnded) {
			t.Errorf("during an eject: %v", err)
		}
	})
}
