package retention

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// TestListHasAllThatRetentionKeeps, for any reason but being new.
func TestListHasAllThatRetentionKeeps(t *testing.T) {
	r := newRig(t)
	rapid.Check(t, func(t *rapid.T) {
		p, versions := anyPolicy(t), zfs.History(anySnapshots(t))
		a, shift := &tarnv1.Assignment{Keep: &tarnv1.KeepPolicy{Claims: p.claims}}, time.Since(versions.Newest().Creation)
		for _, rule := range p.rules {
			a.Keep.Rules = append(a.Keep.Rules, &tarnv1.KeepRule{UpTo: durationpb.New(rule.upTo), Every: durationpb.New(rule.every)})
		}
		for i := range versions {
			versions[i].Creation = versions[i].Creation.Add(shift - time.Minute)
		}
		versions = append(versions, version(1<<20, naming.Replication("s", 1, 1<<20, time.Now()), 0))
		versions[len(versions)-1].Creation = time.Now()
		pruner := New(r.pruner.cfg)
		list := pruner.List(a, versions).GetSnapshots()
		judged := pruner.inputFromAssignment(a, versions, nil, pruner.now(versions)).decide().judged
		for i, j := range judged[:len(judged)-1] {
			if slices.ContainsFunc(j.reasons, func(r reason) bool { return r.kind != whyRecent }) && list[i].GetKeepSeconds() == 0 {
				t.Fatalf("%v stays for %v, and is listed as %v", j.of, j.reasons, list[i])
			}
		}
	})
}

func TestInheritedSnapshotsStay(t *testing.T) {
	r := newRig(t)
	r.pruner.cfg.Received = func() Periods { return Always }
	r.snapshots("pinned", "expired", "other", "newest")
	left := func() zfs.History { r.run(); _, all, _ := r.fs.Peek(testDataset); return all }
	r.a.Inheritance = &tarnv1.Inheritance{}
	all := left()
	if len(all) != 4 || r.pruner.List(r.a, all).GetSnapshots()[0].GetKeepSeconds() != 0 {
		t.Fatalf("during the drain it has %v", r.pruner.List(r.a, all))
	}
	r.a.Inheritance, r.a.Pins = nil, []*tarnv1.Pin{{Guid: uint64(all[0].GUID)}, {Guid: uint64(all[1].GUID), Until: &timestamppb.Timestamp{Seconds: 1}}}
	if all = left(); !slices.Equal(names(all), []string{"pinned", "newest"}) || r.pruner.List(r.a, all).GetSnapshots()[0].GetKeepSeconds() != math.MaxUint32 {
		t.Errorf("afterwards it has %v", r.pruner.List(r.a, all))
	}
}

func TestOnlyAPeriodicStateHasASlot(t *testing.T) {
	const day = 24 * time.Hour
	a := &tarnv1.Assignment{Keep: &tarnv1.KeepPolicy{Rules: []*tarnv1.KeepRule{{UpTo: durationpb.New(30 * day), Every: durationpb.New(day)}}}}
	for name, slot := range map[string]uint32{"autosnap_hourly": 0, naming.Replication("s", 1, 1, time.Now().Add(-3*day)): 86400} {
		versions := zfs.History{version(1, name, 0), version(2, naming.Replication("s", 1, 2, time.Now()), 0)}
		versions[0].Creation, versions[1].Creation = time.Now().Add(-3*day), time.Now()
		cfg := newRig(t).pruner.cfg
		cfg.Received = func() Periods { return Always }
		if got := New(cfg).List(a, versions).GetSnapshots()[0]; got.GetKeepSeconds() != uint32(30*day/time.Second) || got.GetSlotSeconds() != slot {
			t.Errorf("%s is listed as %v", name, got)
		}
	}
}

func TestListNamesTheFirstSnapshotWithTheSameFiles(t *testing.T) {
	r := newRig(t)
	for _, name := range []string{"tarn.1", "=hourly-1", "=hourly-2", "hourly-3", "=hourly-4", naming.UserPrefix + "x", "=hourly-5", "=tarn.2"} {
		name, idle := strings.CutPrefix(name, "=")
		if !idle {
			check(t, r.fs.Write(testDataset, name, true))
		}
		r.snapshots(name)
	}
	_, versions, _ := r.fs.Peek(testDataset)
	check(t, r.pruner.FindRepeats(t.Context(), r.fs, versions))
	check(t, r.pruner.FindRepeats(t.Context(), nil, versions)) // it asks nothing twice
	firsts := func(versions zfs.History) (got []int) {
		for _, s := range r.pruner.List(r.a, versions).GetSnapshots() {
			got = append(got, slices.IndexFunc(versions, func(v zfs.Version) bool { return uint64(v.GUID) == s.GetSameFilesAs() }))
		}
		return got
	}
	if got, want := firsts(versions), []int{-1, 0, 0, -1, 3, -1, -1, 6}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got, want := firsts(slices.Delete(versions, 3, 4)[:4]), []int{-1, 0, 0, -1}; !slices.Equal(got, want) {
		t.Errorf("without a predecessor: %v, want %v", got, want)
	}
}
