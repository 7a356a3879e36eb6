package rights

import (
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/lease"
	tarnv1 "tarn/proto/tarn/v1"
)

func endStanding(h *diskHost) { h.l.keeper.EndStanding(h.t.Context()) }

func changeList(h *diskHost) {
	right := lastingRight("r", "r")
	right.Terms.Version = "2"
	h.l.keeper.Resume(right)
}

func TestWhatASaveDoesToAFile(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*diskHost)
		want   string
	}{
		"nothing has changed":        {func(*diskHost) {}, "kept"},
		"another assignment":         {func(h *diskHost) { h.all[0] = ownerOf("r") }, "replaced"},
		"other terms":                {changeList, "replaced"},
		"the right has ended":        {endStanding, "removed"},
		"it waits after a boot":      {func(h *diskHost) { h.start("second boot") }, "kept"},
		"the assignment is not here": {func(h *diskHost) { h.all = nil }, "kept"},
		"an assignment of another epoch": {func(h *diskHost) {
			h.all[0] = ownerOf("r")
			h.all[0].Epoch++
		}, "kept"},
		"it is given up after a boot": {func(h *diskHost) {
			h.start("second boot")
			h.l.DropDormant()
		}, "removed"},
	} {
		h := newDiskHost(t)
		h.hold(lastingRight("r", "r"))
		before, err := os.Stat(h.path(rightsDir, "r"))
		h.must(err)
		c.change(h)
		h.must(h.l.Save(false))
		got := "replaced"
		if after, err := os.Stat(h.path(rightsDir, "r")); err != nil {
			got = "removed"
		} else if os.SameFile(before, after) {
			got = "kept"
		}
		if got != c.want {
			t.Errorf("%s: the file is %s", name, got)
		}
	}
}

func TestWhichRightIsSavedForTheNextBoot(t *testing.T) {
	for name, c := range map[string]struct{ granted, followed, want bool }{
		"the leader allows it":    {granted: true, want: true},
		"the leader does not":     {},
		"another host follows it": {granted: true, followed: true},
	} {
		h, right := newDiskHost(t), lastingRight("r", "r")
		if c.followed {
			h.all[0] = followed("r")
		}
		right.Terms.AfterBoot = c.granted
		h.hold(right)
		if saved := h.rightOnDisk("r"); !saved.Standing || saved.Terms.AfterBoot != c.want {
			t.Errorf("%s: %+v", name, saved)
		}
	}
}

func TestOnlyARightOfAnEarlierBootWakes(t *testing.T) {
	for boot, want := range map[string]int{"first boot": 0, "second boot": 1} {
		h := newDiskHost(t)
		h.hold(lastingRight("r", "r"))
		h.start(boot)
		if woken := h.l.saved.wake(true); len(woken) != want || !h.l.Held("", "r", 1) {
			t.Errorf("%s: %v wake", boot, woken)
		}
	}
}

func TestTermsOfPledgesOutlastSeveralAgents(t *testing.T) {
	h := newDiskHost(t)
	h.hold(lease.Right{ReplicaID: "r", Epoch: 1, Terms: lease.Terms{Owner: "r", Copies: []lease.Copy{{Host: "other"}}}})
	for i := range 2 {
		if h.start("first boot"); len(h.l.Resumed()) != 1 {
			t.Errorf("agent %d resumes %v", i, h.l.Resumed())
		}
	}
}

func TestLeaseIsResumedOnlyIfItsFileIsGone(t *testing.T) {
	for _, stays := range []bool{false, true} {
		h := newDiskHost(t)
		h.hold(lease.Right{ReplicaID: "r", Epoch: 1, Until: time.Hour})
		h.cfg.Clock = func() time.Duration { // it is first read between reading the file and removing it
			if stays {
				h.obstruct(rightsDir, "r")
			}
			return time.Minute
		}
		if h.start("first boot"); h.l.Held("", "r", 1) == stays {
			t.Errorf("the file stays: %t, and the lease is held: %t", stays, stays)
		}
	}
}

// A write without a sync goes through the file "next", and so uses up one that was left over.
func TestOnlyWritesThatMatterAfterABootAreSynced(t *testing.T) {
	for name, c := range map[string]struct{ before, after, synced bool }{
		"a right of this boot":       {},
		"it begins to outlast boots": {after: true, synced: true},
		"it ceases to":               {before: true, synced: true},
	} {
		h, right := newDiskHost(t), lastingRight("r", "r")
		right.Terms.AfterBoot = c.before
		h.hold(right)
		h.must(os.WriteFile(h.path(rightsDir, "next"), nil, 0o600))
		right.Terms.AfterBoot, right.Terms.Version = c.after, "2"
		h.hold(right)
		if synced := h.hasFile(rightsDir, "next"); synced != c.synced {
			t.Errorf("%s: synced: %t", name, synced)
		}
	}
}

func TestWhenASavedRightCountsAsRemoved(t *testing.T) {
	isGone := func(h *diskHost) { h.must(os.Remove(h.path(rightsDir, "r"))) }
	isStuck := func(h *diskHost) { h.obstruct(rightsDir, "r") }
	// The paths of the files are cleaned, so only the directory itself cannot be opened.
	cannotSync := func(h *diskHost) {
		h.must(os.WriteFile(h.path("", "file"), nil, 0o600))
		h.l.saved.dir = h.path("", "file") + "/../" + rightsDir
	}
	type faults = []func(*diskHost)
	for name, c := range map[string]struct {
		faults             faults
		afterBoot, removed bool
	}{
		"a right of this boot":           {removed: true},
		"one whose file is gone":         {faults: faults{isGone}, removed: true},
		"one whose file is stuck":        {faults: faults{isStuck}},
		"one without a sync":             {faults: faults{cannotSync}, removed: true},
		"a lasting right":                {afterBoot: true, removed: true},
		"a lasting one that is stuck":    {afterBoot: true, faults: faults{isStuck}},
		"a lasting one without a sync":   {afterBoot: true, faults: faults{cannotSync}},
		"the same at the second attempt": {afterBoot: true, faults: faults{isGone, cannotSync}},
	} {
		h, right := newDiskHost(t), lastingRight("r", "r")
		right.Terms.AfterBoot = c.afterBoot
		h.hold(right)
		for _, fault := range c.faults {
			fault(h)
		}
		endStanding(h)
		err := h.l.Save(false)
		if _, known := h.l.saved.files["r"]; (err == nil) != c.removed || known == c.removed {
			t.Errorf("%s: still known: %t; %v", name, known, err)
		}
	}
}

func TestDenialIsAppliedOnceNoFileAdmitsTheClient(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*diskHost)
		want   uint64
	}{
		"the file is replaced": {func(*diskHost) {}, 2},
		"the file is removed":  {endStanding, 2},
		"the file is stuck":    {func(h *diskHost) { h.obstruct(rightsDir, "r") }, 0},
	} {
		h := newDiskHost(t)
		h.all[0].Exports = &tarnv1.Exports{Revision: 1, Rules: []*tarnv1.ExportRule{{AccessTo: "192.0.2.1"}}}
		h.hold(lastingRight("r", "r"))
		h.all[0] = ownerOf("r")
		h.all[0].Exports = &tarnv1.Exports{Revision: 2}
		c.change(h)
		err := h.l.Save(false)
		req := &tarnv1.ReportRequest{Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "r", AppliedAccessRevision: 2}}}
		h.l.Tell(req)
		if got := req.GetReplicas()[0].GetAppliedAccessRevision(); got != c.want {
			t.Errorf("%s: revision %d is applied; %v", name, got, err)
		}
	}
}

func TestOnlyAChangeOfListsIsReportedAgain(t *testing.T) {
	h := newDiskHost(t)
	h.hold(lastingRight("r", "r"))
	h.resent = nil
	if h.must(h.l.Save(false)); len(h.resent) > 0 {
		t.Errorf("without a change: %v", h.resent)
	}
	changeList(h)
	if h.must(h.l.Save(false)); !slices.Equal(h.resent, []string{"r"}) {
		t.Errorf("after a change: %v", h.resent)
	}
}

func TestEndOfAStandingRightIsReportedOnceNoFileHasIt(t *testing.T) {
	for name, c := range map[string]struct {
		file        *lease.Right
		ended, want uint64
	}{
		"no file":             {ended: 3, want: 3},
		"a file with the end": {file: &lease.Right{Ended: 3}, ended: 3, want: 3},
		"a file from before":  {file: &lease.Right{Standing: true}, ended: 3},
		"nothing has ended":   {},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newDiskHost(t)
			h.endsStanding = c.ended
			if c.file != nil {
				h.l.saved.files["r"] = rightFile{right: *c.file}
			}
			h.l.Follow(h.all)
			runInBubble(t, h.l.keeper.Run)
			report := &tarnv1.ReplicaReport{ReplicaId: "r"}
			reports := []*tarnv1.ReplicaReport{report}
			h.l.saved.markEnded(reports)
			if isCopy := reports[0] != report; reports[0].GetEndedStanding() != c.want || isCopy != (c.want != 0) {
				t.Errorf("%s: %v, in a copy: %t", name, reports[0], isCopy)
			}
		})
	}
}

func TestSeriesOfFailedSavesIsLoggedOnce(t *testing.T) {
	for stuck, want := range map[bool]int64{false: 0, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := newDiskHost(t)
			if stuck {
				h.obstruct(rightsDir, "r")
			}
			h.l.keeper.Resume(lastingRight("r", "r"))
			runInBubble(t, h.l.saved.run)
			for range 3 {
				h.l.SaveSoon()
				pass(2 * savePause)
			}
			if got := h.warnings.Load(); got != want {
				t.Errorf("the file is stuck: %t, and there are %d warnings", stuck, got)
			}
		})
	}
}
