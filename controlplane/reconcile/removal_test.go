package reconcile

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// condemn drains the copy on b until its deletion is in the log.
func (w *world) condemn() {
	w.t.Helper()
	w.must(replacement("b", nil))
	for range 100 {
		if w.run(tick); w.replicaOn("s", "b").GetRemovalCheck() != nil {
			return
		}
	}
	w.t.Fatalf("the copy is not deleted")
}

func (w *world) setCapability(host, key, value string) {
	h, _ := w.fsm.View().Host(host)
	h = proto.CloneOf(h)
	h.Capabilities[key] = value
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
}

// TestLateOrder: the host is cut off before or after the check has passed, and something changes until it is back.
func TestLateOrder(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*world)
		want      string
		orphans   int
	}{
		"nothing":             {func(*world) {}, "A c", 0},
		"a new leader":        {(*world).lead, "A c", 0},
		"the owner dies":      {func(w *world) { w.hosts["a"].cut = true }, "A b c", 0},
		"the heir dies":       {func(w *world) { w.hosts["c"].cut = true }, "A b c", 0},
		"a snapshot vanishes": {func(w *world) { w.giveOldStates(map[string]uint64{"a": 2}) }, "A c", 1},
		"a person deletes it, too": {func(w *world) {
			w.giveOldStates(map[string]uint64{"a": 2})
			w.must(deleteOf(w.replicaOn("s", "b")))
		}, "A c", 0},
	} {
		for _, passed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", passed), func(t *testing.T) {
				w := copiedWorld(t)
				w.giveOldStates(map[string]uint64{"a": 3, "b": 3})
				for w.condemn(); passed && !w.replicaOn("s", "b").GetRemovalCheck().GetPassed(); {
					w.run(tick)
				}
				w.hosts["b"].cut = true
				w.run(time.Minute)
				c.meanwhile(w)
				w.run(time.Minute)
				w.hosts["b"].cut = false
				if w.after(time.Minute, c.want); len(w.hosts["b"].orphans) != c.orphans || raftfsm.IsGoing(w.replicaOn("s", "b")) {
					t.Errorf("it has %d orphans, and the replica %v", len(w.hosts["b"].orphans), w.replicaOn("s", "b"))
				}
			})
		}
	}
}

func TestDeletionOfAGroupIsTakenBack(t *testing.T) {
	w := groupWorld(t, "x", "x/y")
	w.condemn()
	w.hosts["a"].cut, w.hosts["c"].cut = true, true
	w.after(time.Minute, "A b c")
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
	w.after(time.Minute, "A b c") // the owner needs no pledge of a copy that was being deleted
	if r := w.attest("s"); r.Err != nil {
		t.Fatal(r.Err)
	}
	if w.after(time.Minute, "a B c"); len(w.hosts["b"].data) != 3 {
		t.Errorf("it has the datasets %v", w.hosts["b"].datasets())
	}
}

func TestGivenUpHostKeepsItsDataset(t *testing.T) {
	w := copiedWorld(t)
	w.hosts["b"].cut = true
	w.run(time.Minute)
	w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c", Force: true}))
	w.after(time.Minute, "A c")
	w.hosts["b"].cut = false
	if w.run(time.Minute); len(w.hosts["b"].orphans) != 1 {
		t.Error("the dataset is destroyed")
	}
}

// TestHostThatCannotListIsWaitedFor: its storage fails before or after the deletion has begun.
func TestHostThatCannotListIsWaitedFor(t *testing.T) {
	for _, begun := range []bool{false, true} {
		w := copiedWorld(t)
		if begun {
			w.condemn()
		} else {
			w.must(replacement("b", nil))
		}
		b := w.hosts["b"]
		b.listsNothing = true
		if w.run(5 * time.Minute); w.replicaOn("s", "b") == nil || len(b.data) != 1 {
			t.Fatalf("begun %t: the share is on %q, and the host has %v", begun, w.placement("s"), b.datasets())
		}
		b.listsNothing = false
		if w.after(time.Minute, "A c"); len(b.orphans) > 0 {
			t.Errorf("begun %t: an orphan is left", begun)
		}
	}
}

func TestMoveKeepsTheCopyWithTheKey(t *testing.T) {
	w := zoneWorld(t, "a a2 b")
	for name, h := range w.hosts {
		w.setCapability(name, "tarn:encryption", "true")
		h.adds = &tarnv1.ReplicaReport{KeyState: tarnv1.KeyState_KEY_STATE_AVAILABLE}
	}
	w.setAdmin("b", disabled)
	w.specs = map[string]string{"tarn:encryption": "true", "tarn:replicas": "2"}
	w.addShare("s", "a", "dr", 10*time.Second)
	w.after(2*time.Minute, "A a2")
	w.hosts["b"].adds.KeyState = tarnv1.KeyState_KEY_STATE_MISSING
	w.setAdmin("b", enabled)
	w.after(time.Minute, "A a2 b")
	if why := PlacementWait(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.replicaOn("s", "b")); !strings.Contains(why, "copy the key file") {
		t.Errorf("it waits because %q", why)
	}
	w.hosts["b"].adds.KeyState = tarnv1.KeyState_KEY_STATE_AVAILABLE
	w.after(time.Minute, "A b")
}

// TestOrdinaryDrainsOfTheFleetEnd, with writes, snapshots by hand, and an off-site copy that is away.
func TestOrdinaryDrainsOfTheFleetEnd(t *testing.T) {
	f := newFleet(t, "a b c d", firstChoice)
	f.play("alone hand:owner user:owner 5s write:owner 5s box:owner write:owner 5s write:owner 20s drain:owner" + strings.Repeat(" write:owner 1s", 90) + " box:owner 60s")
	if a := f.hosts["a"]; len(a.data)+len(a.orphans)+len(f.ledger.aside) > 0 || len(f.ledger.owed) == 0 {
		t.Errorf("%d datasets, %d orphans and %d divergent states are left: %q", len(a.data), len(a.orphans), len(f.ledger.aside), f.drainObstacles("a"))
	}
	f.ledger.checkDebts()
}

// TestNoStateStandsInByItsTime, although its slot is listed.
func TestNoStateStandsInByItsTime(t *testing.T) {
	const day = 86400
	find := holdings{"r": {Snapshots: []*tarnv1.ListedSnapshot{{Guid: 1, TakenAt: 4*day + 3600}}}}.finder()
	for _, name := range []string{"", "before-cleanup"} {
		for _, at := range []int64{4*day + 1, 4*day + 3600, 5 * day} {
			snap := &tarnv1.ListedSnapshot{Guid: 9, Name: name, TakenAt: at, KeepSeconds: 30 * day, SlotSeconds: day}
			if _, other := find.orSameFiles(&tarnv1.SnapshotList{Snapshots: []*tarnv1.ListedSnapshot{snap}})(snap); other != nil {
				t.Errorf("%v stands in for %v", other, snap)
			}
		}
	}
}

func TestOnlyALaterStateOfItsSlotReplacesTheLastOfACopy(t *testing.T) {
	const day = 86400
	active := &tarnv1.SnapshotList{Snapshots: []*tarnv1.ListedSnapshot{{Guid: 1, TakenAt: 4*day + 3600, KeepSeconds: 30 * day}}}
	for _, c := range []struct {
		name     string
		at       int64
		keep     uint32
		replaced bool
	}{
		{"", 4*day + 1, 30 * day, true}, {"", 4*day + 3601, 30 * day, false}, {"", 4 * day, 30 * day, false},
		{"", 4*day + 1, 90 * day, false}, {"before-cleanup", 4*day + 1, 30 * day, false},
	} {
		if replaces(active, &tarnv1.ListedSnapshot{Name: c.name, TakenAt: c.at, KeepSeconds: c.keep, SlotSeconds: day}) != c.replaced {
			t.Errorf("%+v is judged otherwise", c)
		}
	}
}

func TestSameFilesStandInOnlyForAnExpiringSnapshot(t *testing.T) {
	own := &tarnv1.SnapshotList{Snapshots: []*tarnv1.ListedSnapshot{
		{Guid: 1}, {Guid: 2, Name: "idle", SameFilesAs: 1}, {Guid: 3, Name: "for ever", SameFilesAs: 1, KeepSeconds: math.MaxUint32},
		{Guid: 4, Name: "pruned"}, {Guid: 5, Name: "daily", SameFilesAs: 4},
		{Guid: 6}, {Guid: 7, Name: "hourly", SameFilesAs: 6},
		{Guid: 8, Name: "before the adoption"}, {Guid: 9, SameFilesAs: 8},
	}}
	kept := []*tarnv1.ListedSnapshot{{Guid: 1}, {Guid: 5, Name: "daily"}, {Guid: 7, Name: "hourly"}, {Guid: 9}}
	find := holdings{"r": {Snapshots: kept}}.finder().orSameFiles(own)
	var got []uint64
	for _, snap := range own.GetSnapshots() {
		_, other := find(snap)
		got = append(got, other.GetGuid())
	}
	if want := []uint64{1, 1, 0, 0, 5, 0, 7, 9, 9}; !slices.Equal(got, want) {
		t.Errorf("%v stand in, want %v", got, want)
	}
}

func TestEmptyContainerLeavesAnOrphan(t *testing.T) {
	for empty, want := range map[bool]string{true: "A c", false: "A b c"} {
		w := copiedWorld(t)
		w.dataOn("s", "b").below = &tarnv1.SnapshotList{ForeignChild: "tank/s/sub", ForeignChildrenEmpty: empty}
		w.must(replacement("b", nil))
		if w.run(5 * time.Minute); w.placement("s") != want || (len(w.hosts["b"].orphans) == 1) != empty {
			t.Errorf("empty %t: the share is on %q", empty, w.placement("s"))
		}
	}
}

// TestOrphanWaitsForItsPins: the active replica would prune the old states sooner, and is slow to obey.
func TestOrphanWaitsForItsPins(t *testing.T) {
	for _, refuted := range []bool{false, true} {
		w := copiedWorld(t)
		w.giveOldStates(map[string]uint64{"a": 3, "b": 3})
		old, owner := w.dataOn("s", "b"), w.dataOn("s", "a")
		if refuted {
			w.condemn()
			w.giveOldStates(map[string]uint64{"a": 2})
		} else {
			old.below = &tarnv1.SnapshotList{ForeignChild: "tank/s/sub", ForeignChildrenEmpty: true}
			w.must(replacement("b", nil))
		}
		owner.prunesSole, owner.ignoresPins = true, true
		if w.run(time.Minute); len(w.hosts["b"].orphans) > 0 || len(w.replicaOn("s", "a").GetPins()) != len(owner.sole) {
			t.Errorf("refuted %t: %d orphans, and the pins %v", refuted, len(w.hosts["b"].orphans), w.replicaOn("s", "a").GetPins())
		}
		owner.ignoresPins = false
		if w.after(time.Minute, "A c"); len(w.hosts["b"].orphans) != 1 {
			t.Errorf("refuted %t: no orphan is left", refuted)
		}
	}
}

// TestWaitForPinsEndsAlthoughTheShareIsWritten: each new state needs a pin, since the copy's policy is the longest.
func TestWaitForPinsEndsAlthoughTheShareIsWritten(t *testing.T) {
	f := newFleet(t, "a b c d", firstChoice)
	old := f.replicaOn("by-hand", "b")
	keep := func(r *tarnv1.Replica, policy string) {
		f.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: r.GetId(), Keep: policy, Now: true}}})
	}
	keep(f.replicaOn("by-hand", "a"), "1d:all")
	keep(old, "10d:all")
	f.dataOn("by-hand", "b").below = &tarnv1.SnapshotList{ForeignChild: "tank/s/sub", ForeignChildrenEmpty: true}
	f.must(replacement("b", nil))
	for f.replicaOn("by-hand", "c") == nil && f.replicaOn("by-hand", "d") == nil {
		f.run(tick)
	}
	keep(cmp.Or(f.replicaOn("by-hand", "c"), f.replicaOn("by-hand", "d")), "1d:all")
	for range 60 { // each round sees a state of a new second
		f.now, f.dataOn("by-hand", "a").dirty = f.now.Add(time.Second-tick), true
		f.run(tick)
	}
	if len(f.hosts["b"].orphans) != 1 || len(f.replicaOn("by-hand", "a").GetPins()) == 0 {
		t.Errorf("the share is on %q, with the pins %v", f.placement("by-hand"), f.replicaOn("by-hand", "a").GetPins())
	}
}

func TestBaseThatIsOnlyABookmarkIsNotPassedOn(t *testing.T) {
	has := &tarnv1.SnapshotList{Bookmarks: []uint64{1}, Snapshots: []*tarnv1.ListedSnapshot{{Guid: 2, TakenAt: 2}, {Guid: 3, TakenAt: 3}}}
	gets := &tarnv1.SnapshotList{Snapshots: has.GetSnapshots()}
	if passesOn(has, gets, 1, nil) || !passesOn(has, gets, 2, []uint64{3}) || !passesOn(has, gets, 7, nil) {
		t.Error("only the bookmark is to hold the drain up")
	}
}

func TestSkippedStateOfTheSameSecondIsNotOnItsWay(t *testing.T) {
	all := []*tarnv1.ListedSnapshot{{Guid: 1, TakenAt: 1}, {Guid: 2, TakenAt: 2}, {Guid: 3, TakenAt: 2}}
	has := &tarnv1.SnapshotList{Snapshots: all}
	if passesOn(has, &tarnv1.SnapshotList{Snapshots: []*tarnv1.ListedSnapshot{all[0], all[2]}}, 1, []uint64{2}) {
		t.Error("an awaited state that the heir has skipped is taken to arrive")
	}
	if !passesOn(has, &tarnv1.SnapshotList{Snapshots: all[:2]}, 1, []uint64{3}) {
		t.Error("a state that is still to come holds the drain up")
	}
}

func TestOutvotedFilesHoldADrain(t *testing.T) {
	w := newMirrorWorld(t, "a", "b", "c")
	first := w.bricks["first"]
	first.outvoted = 1
	w.must(replacement("a", nil))
	if w.run(time.Minute); w.bricks["first"] == nil || !strings.Contains(fmt.Sprint(w.drainObstacles("a")), "outvoted") {
		t.Errorf("the obstacles are %q", w.drainObstacles("a"))
	}
	first.outvoted = 0
	if w.run(time.Minute); len(w.bricks) != 1 || w.bricks["first"] != nil || len(w.aside) > 0 {
		t.Errorf("the bricks are %v, and %d are put aside", w.bricks, len(w.aside))
	}
}

// TestNoStateStandsInForForkedWrites: c has a write that the failover has lost, and cannot reach b to learn that.
func TestNoStateStandsInForForkedWrites(t *testing.T) {
	f := newFleet(t, "a b c d", firstChoice)
	f.addReplica("by-hand", "c")
	f.run(20 * time.Second)
	for _, r := range f.fsm.View().ReplicasOfShare("by-hand") {
		f.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: r.GetId(), Keep: "10d:10m"}}})
	}
	f.hosts["b"].alone = true
	f.play("by-hand write:owner 3s die:owner 20s")
	f.hosts["b"].alone, f.hosts["c"].alone, f.audit = false, true, nil
	f.promote("by-hand", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
	f.run(time.Minute)
	f.must(removal(f.replicaOn("by-hand", "a"), true))
	if f.play("by-hand write:owner 11m drain:copy 2m"); f.placement("by-hand") != "B c d" {
		t.Errorf("the share is on %q", f.placement("by-hand"))
	}
}

// TestInheritanceOutlastsTheOldHost, also if another copy than the heir takes over.
func TestInheritanceOutlastsTheOldHost(t *testing.T) {
	for _, target := range []string{"b", "c"} {
		f := newFleet(t, "a b c d", firstChoice)
		f.play("by-hand hand:owner" + strings.Repeat(" write:owner 5s", 7))
		for f.must(replacement("a", &tarnv1.DrainTarget{HostId: target})); f.ownerOf("by-hand") == "a"; {
			f.run(tick)
		}
		f.disturb("die", "a")
		f.run(time.Minute)
		f.must(replacement("a", &tarnv1.DrainTarget{HostId: target, Force: true}))
		f.run(time.Minute)
		if !slices.ContainsFunc(f.ledger.datasets("by-hand", true), func(r *simReplica) bool { return f.taken[r.history[0]].name == "hand" }) {
			t.Errorf("to %s: no living replica of %q has the snapshot", target, f.placement("by-hand"))
		}
	}
}

func TestMemberWithoutACopyIsNoPartOfIt(t *testing.T) {
	w := groupWorld(t, "x")
	r := &round{policy: w.policy, view: w.fsm.View(), obs: w.soft.Snapshot(w.now, w.leases), now: w.now}
	group, _ := r.view.Share("s")
	for s := range r.layoutOf(r.facts(group)).parts(&tarnv1.Replica{HostId: "elsewhere"}) {
		t.Errorf("%s has a part there", s.GetName())
	}
}
