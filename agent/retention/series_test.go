package retention

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestNamedSnapshotsStayUntilTheGracePeriodEnds(t *testing.T) {
	r := newRig(t)
	r.pruner.cfg.Received = func() Periods { return Always }
	r.snapshots("before-upgrade", "other", "newest")
	rule := &tarnv1.KeptPrefix{Prefix: "before-"}
	r.a.Keep = &tarnv1.KeepPolicy{Prefixes: []*tarnv1.KeptPrefix{rule}, Claims: []string{"before-"}}
	expect := func(first string, atLeast, atMost uint32) {
		t.Helper()
		r.run()
		_, all, _ := r.fs.Peek(testDataset)
		listed := r.pruner.List(r.a, all).GetSnapshots()[0]
		if all[0].Name != first || slices.Contains(names(all), "other") || listed.GetKeepSeconds() < atLeast || listed.GetKeepSeconds() > atMost {
			t.Fatalf("it has %v, and lists %v", names(all), listed)
		}
		if sent := Kept(r.a.GetKeep(), all, time.Now().AddDate(0, 0, -1), true)[all[0].GUID]; sent != (atLeast > 0) {
			t.Fatalf("%s is sent: %t", first, sent)
		}
	}
	expect("before-upgrade", math.MaxUint32, math.MaxUint32)
	rule.Until = timestamppb.New(time.Now().Add(time.Hour))
	expect("before-upgrade", 3000, 4000)
	rule.Until = timestamppb.New(time.Now().Add(-time.Hour))
	expect("newest", 0, 0)
}

func TestThinnedSeries(t *testing.T) {
	var versions zfs.History
	for _, name := range []string{"autosnap_2026-01", "autosnap_2026-02", "v2", "v2", "before-upgrade", "gold-1", "20260101", "20260202", "tarn-user-x"} {
		versions = append(versions, zfs.Version{Kind: zfs.KindSnapshot, Name: name})
	}
	policy, _ := extraspec.ParseKeep("1d:all,keep:gold")
	var got []string
	for _, s := range ThinnedSeries(policy.Message(), versions) {
		got = append(got, fmt.Sprint(s.GetPrefix(), " ", s.GetWholeName(), " ", s.GetSnapshots()))
	}
	if want := []string{"before-upgrade true 1", "20 false 2", "autosnap_ false 2", "v2 true 2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
