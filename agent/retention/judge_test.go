package retention

import (
	"maps"
	"slices"
	"testing"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestRecentSnapshotsDependOnTheRole(t *testing.T) {
	withSync := []zfs.Version{version(1, "tarn.s.1.1", 0), version(2, "syncoid_a", 0), version(3, "newest", 0)}
	withoutSync := []zfs.Version{version(1, "tarn.s.1.1", 0), version(3, "newest", 0)}
	for name, c := range map[string]struct {
		following bool
		snaps     []zfs.Version
		want      []zfs.GUID
	}{
		"an owner keeps its newest own":      {false, withSync, []zfs.GUID{1, 3}},
		"a copy keeps the newest of syncoid": {true, withSync, []zfs.GUID{2, 3}},
		"a copy without syncoid":             {true, withoutSync, []zfs.GUID{3}},
	} {
		in := input{following: c.following, peers: []string{"peer"}, recent: 1}
		if got := slices.Sorted(maps.Keys(in.recents(c.snaps))); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestReasonsOfASnapshot(t *testing.T) {
	type kinds = []tarnv1.RetentionReason
	own := version(1, "tarn.s.1.1", 0)
	stuck := input{stuck: map[zfs.GUID]string{1: "busy"}}
	for name, c := range map[string]struct {
		in   input
		of   zfs.Version
		need need
		want kinds
	}{
		"the newest is not also recent":   {of: own, need: need{newest: true, recent: true}, want: kinds{whyNewest}},
		"the policy before a former one":  {of: own, need: need{aged: true, formerRule: "1h"}, want: kinds{whyPolicy}},
		"the policy before the hold time": {of: own, need: need{aged: true, holdTime: true}, want: kinds{whyPolicy}},
		"the policy before a copy's":      {of: own, need: need{aged: true, awaitedBy: "peer"}, want: kinds{whyPolicy}},
		"a refusal alone":                 {in: stuck, of: own, want: kinds{whyStuck}},
		"a refusal of what stays anyway":  {in: stuck, of: own, need: need{recent: true}, want: kinds{whyRecent}},
		"the state of a divergent copy":   {of: version(1, naming.DivergentPrefix+"1", 0), want: kinds{whyDivergent}},
		"not earlier without an adoption": {of: zfs.Version{Kind: zfs.KindSnapshot, Name: own.Name}},
	} {
		var v verdict
		c.in.judge(c.of, c.need, &v)
		var got kinds
		for _, r := range v.judged[0].reasons {
			got = append(got, r.kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestOwnerWithoutHoldsReleasesItsOwnFromANeededSnapshot(t *testing.T) {
	for _, noHolds := range []bool{false, true} {
		in := input{self: "me", noHolds: noHolds, tags: map[string][]string{"a": {naming.HoldLast + "me"}}}
		var v verdict
		held, _ := in.judgeHolds(version(1, "a", 1), true, &v)
		if (len(v.release) > 0) != noHolds || (len(held) > 0) == noHolds {
			t.Errorf("without holds %t: it releases %v, and is held for %v", noHolds, v.release, held)
		}
	}
}
