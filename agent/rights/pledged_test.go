package rights

import (
	"context"
	"maps"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/durable"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

func (h *diskHost) keepPledged(ctx context.Context) error {
	return h.l.pledger.keepPledged(ctx, h.cfg, h)
}

func (h *diskHost) pledgedOnDisk() (ids []string) {
	h.t.Helper()
	h.must(durable.LoadJSON(h.path("", pledgedFile), "", &ids))
	return ids
}

func TestWhoMayHavePledgedIfNothingWasNoted(t *testing.T) {
	h := newDiskHost(t)
	h.all = []*tarnv1.Assignment{
		{ReplicaId: "listed copy", Role: tarnv1.Role_ROLE_SECONDARY, Pledge: &tarnv1.PledgeOrder{}},
		{ReplicaId: "other copy", Role: tarnv1.Role_ROLE_SECONDARY},
		{ReplicaId: "owner", Role: tarnv1.Role_ROLE_ACTIVE, Pledge: &tarnv1.PledgeOrder{}},
	}
	h.start("first boot")
	if got := slices.Sorted(maps.Keys(h.l.pledger.last)); !slices.Equal(got, []string{"listed copy"}) {
		t.Error(got)
	}
}

func TestWhichPledgeIsRemembered(t *testing.T) {
	for name, c := range map[string]struct {
		lag                           time.Duration // the pledge is an hour old
		runs, hasLeft, noLeader, want bool
	}{
		"the copy has newer data":   {lag: time.Second},
		"the same without a leader": {lag: time.Second, noLeader: true},
		"its data is older":         {lag: 24 * time.Hour, want: true},
		"the pledge still runs":     {lag: time.Second, runs: true, want: true},
		"the copy has left":         {hasLeft: true},
		"no leader has said so yet": {hasLeft: true, noLeader: true, want: true},
	} {
		h := newDiskHost(t)
		h.reports = map[string]*tarnv1.ReplicaReport{"r": {Lag: durationpb.New(c.lag)}}
		given := pledge{at: time.Now().Add(-time.Hour)}
		if c.runs {
			given.until = time.Now().Add(time.Hour)
		}
		if c.hasLeft {
			h.all = nil
		}
		if c.noLeader {
			h.revision = 0
		}
		h.l.pledger.last["r"] = given
		if got := h.l.pledger.dropOvertaken(h); slices.Contains(got, "r") != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestPledgeLeavesItsFileAfterItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newDiskHost(t)
		h.l.pledger.last["gone"] = pledge{at: time.Now(), until: time.Now().Add(time.Minute)}
		runInBubble(t, h.keepPledged)
		if got := h.pledgedOnDisk(); !slices.Equal(got, []string{"gone"}) {
			t.Errorf("while it runs: %v", got)
		}
		pass(time.Minute + loop.LongestBackoff)
		if got := h.pledgedOnDisk(); len(got) > 0 || h.warnings.Load() > 0 {
			t.Errorf("after its end: %v, with %d warnings", got, h.warnings.Load())
		}
	})
}

func TestFileOfPledgesIsRetriedWithOneWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newDiskHost(t)
		h.must(os.Remove(h.cfg.DataDir))
		runInBubble(t, h.keepPledged)
		pass(3 * loop.LongestBackoff)
		h.must(os.Mkdir(h.cfg.DataDir, 0o700))
		pass(loop.LongestBackoff)
		if written := h.hasFile("", pledgedFile); !written || h.warnings.Load() != 1 {
			t.Errorf("written: %t, after %d warnings", written, h.warnings.Load())
		}
	})
}
