package retention

import (
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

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

func TestOthersSnapshotsStayWhileTheSourceMayHaveThem(t *testing.T) {
	now := time.Now()
	var versions zfs.History
	for i, name := range []string{"unasked", "gone", "autosnap_1", "newest"} {
		versions = append(versions, zfs.Version{Kind: zfs.KindSnapshot, Name: name, GUID: zfs.GUID(i + 1), CreateTXG: uint64(i + 1), Creation: now})
	}
	for name, c := range map[string]struct {
		keep      *tarnv1.KeepPolicy
		following bool
		going     []string
	}{
		"copy":          {&tarnv1.KeepPolicy{WithSource: true}, true, []string{"gone"}},
		"promoted copy": {&tarnv1.KeepPolicy{WithSource: true}, false, nil},
		"claim":         {&tarnv1.KeepPolicy{WithSource: true, Claims: []string{"autosnap_"}}, false, []string{"autosnap_1"}},
		"grace":         {&tarnv1.KeepPolicy{WithSourceUntil: timestamppb.New(now.Add(time.Hour))}, true, []string{"gone"}},
		"own policy":    {&tarnv1.KeepPolicy{WithSourceUntil: timestamppb.New(now)}, true, []string{"unasked", "gone", "autosnap_1"}},
	} {
		in := input{versions: versions, following: c.following, policy: policyOf(c.keep, now, Always), now: now, gone: map[zfs.GUID]bool{2: true}}
		if got := names(in.decide().destroy); !slices.Equal(got, c.going) {
			t.Errorf("%s: %q go, want %q", name, got, c.going)
		}
	}
}
