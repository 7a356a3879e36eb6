package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// zoneWorld has a host for each name, in the zone of its first letter.
func zoneWorld(t fataler, hosts string) *world {
	w := newWorld(t)
	w.detailed = true
	for name := range strings.FieldsSeq(hosts) {
		w.addHost(name, "z"+name[:1], tarnv1.FenceClass_FENCE_CLASS_HELPER)
		w.hosts[name].health = "ONLINE"
	}
	return w
}

// addKept adds a share with tarn:replicas, which gets a spare after two minutes.
func (w *world) addKept(name, host string, replicas int) {
	w.specs = map[string]string{"tarn:replicas": fmt.Sprint(replicas), "tarn:repair_after": "2m", "tarn:keep": "30d:1d"}
	w.addShare(name, host, "readable", 10*time.Second)
	w.specs = nil
}

// placement returns the hosts of a share's replicas, sorted. That of the active one is in upper case, and a spare has a +.
func (w *world) placement(share string) string {
	var all []string
	for _, r := range w.fsm.View().ReplicasOfShare(share) {
		name := r.GetHostId()
		if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			name = strings.ToUpper(name)
		}
		if r.GetSpareFor() != "" {
			name += "+"
		}
		all = append(all, name)
	}
	slices.SortFunc(all, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
	return strings.Join(all, " ")
}

// after lets time pass, and then wants the share "s" on these hosts.
func (w *world) after(d time.Duration, want string) {
	w.t.Helper()
	if w.run(d); w.placement("s") != want {
		w.t.Fatalf("after %s the share is on %q, want %q", d, w.placement("s"), want)
	}
}

func (w *world) shortfall(id string) Shortfall {
	view := w.fsm.View()
	share, _ := view.Share(id)
	return Shortfalls(view, w.soft.Snapshot(w.now, w.leases))(share, view.ReplicasOfShare(id))
}

func (w *world) setAdmin(host string, state tarnv1.HostAdminState) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{Id: host, AdminState: state}}})
}

func (w *world) setEvacuated(host string, is bool) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostEvacuated{SetHostEvacuated: &raftv1.SetHostEvacuated{Id: host, Evacuated: is}}})
}

func (w *world) creations() (n int) {
	for _, cmd := range w.log {
		if cmd.GetCreateReplica() != nil {
			n++
		}
	}
	return n
}

const (
	enabled  = tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED
	disabled = tarnv1.HostAdminState_HOST_ADMIN_STATE_DISABLED
)

func TestWantedReplicasAreMadeKeptAndDeleted(t *testing.T) {
	w := zoneWorld(t, "a b")
	w.addKept("s", "a", 3)
	if w.after(time.Minute, "A b"); w.shortfall("s").Missing == nil || w.shortfall("s").Has != 2 {
		t.Errorf("with two hosts: %+v", w.shortfall("s"))
	}
	w.addHost("a2", "za", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	if w.after(time.Minute, "A a2 b"); w.shortfall("s") != (Shortfall{Zone: "za"}) {
		t.Errorf("with two zones: %+v", w.shortfall("s"))
	}
	w.addHost("c", "zc", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	if w.after(time.Minute, "A b c"); w.shortfall("s") != (Shortfall{}) {
		t.Errorf("with three zones: %+v", w.shortfall("s"))
	}
	w.must(deleteOf(w.replicaOn("s", "c")))
	w.after(time.Minute, "A b c")
	w.settles()

	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.after(time.Minute, "a B c")
	if share, _ := w.fsm.View().Share("s"); share.GetHomeZone() != "za" {
		t.Errorf("the home zone is %q", share.GetHomeZone())
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: "s"}}})
	w.run(time.Minute)
	if _, there := w.fsm.View().Share("s"); there || len(w.hosts["a"].data)+len(w.hosts["b"].data)+len(w.hosts["c"].data) > 0 {
		t.Error("the share or a replica is left")
	}
}

// TestDrainSteps: the share is on a and b, and b or a is drained. Each case spoils something first.
func TestDrainSteps(t *testing.T) {
	cut := func(host string) func(*world) { return func(w *world) { w.hosts[host].cut = true } }
	for _, c := range []struct {
		name, drained string
		before, later func(*world)
		want, blocker string
	}{
		{name: "a copy", drained: "b", want: "A c"},
		{name: "the owner", drained: "a", want: "b C"},
		{name: "not before the heir is in sync", drained: "b", before: func(w *world) { w.hosts["c"].alone = true }, want: "A b c", blocker: "to be in_sync"},
		{name: "another copy is no heir", drained: "b", before: func(w *world) { w.addReplica("s", "c") }, want: "A b c", blocker: "nowhere to go"},
		{name: "the owner is down", drained: "a", before: cut("a"), want: "A b", blocker: "`tarn host failover a`"},
		{name: "the only replica is down", drained: "a", before: func(w *world) {
			w.must(deleteOf(w.replicaOn("s", "b")))
			w.run(5 * time.Second)
			cut("a")(w)
		}, want: "A", blocker: "`tarn share delete s --force`"},
		{name: "the heir is down", drained: "b", later: cut("c"), want: "A b c", blocker: "waits for c"},
		{name: "the source is down", drained: "b", before: cut("a"), want: "A b", blocker: "no active replica"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := copiedWorld(t)
			if c.before != nil {
				c.before(w)
			}
			w.run(time.Minute)
			w.must(replacement(c.drained, nil))
			if w.run(tick); c.later != nil {
				c.later(w)
			}
			w.after(time.Minute, c.want)
			said := strings.Join(DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), c.drained), "\n")
			if !strings.Contains(said, c.blocker) || c.blocker == "" && said != "" {
				t.Errorf("the drain waits for %q, want %q", said, c.blocker)
			}
		})
	}
}

func TestDrainWaitsForTheKey(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"a", "b"} {
		w.addHost(name, "z"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
		h, _ := w.fsm.View().Host(name)
		h.Capabilities["tarn:encryption"] = "true"
	}
	w.specs = map[string]string{"tarn:encryption": "true"}
	w.hosts["b"].adds = &tarnv1.ReplicaReport{KeyState: tarnv1.KeyState_KEY_STATE_MISSING}
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(5 * time.Second)
	w.must(replacement("a", nil))
	if w.after(time.Minute, "A b"); !strings.Contains(fmt.Sprint(w.drainObstacles("a")), "copy the key file") {
		t.Errorf("the obstacles are %q", w.drainObstacles("a"))
	}
	w.hosts["b"].adds = &tarnv1.ReplicaReport{KeyState: tarnv1.KeyState_KEY_STATE_AVAILABLE}
	w.after(time.Minute, "B")
}

func TestReplacementKeepsTheOnlyCopy(t *testing.T) {
	w := zoneWorld(t, "a b")
	w.addKept("s", "a", 2)
	w.after(time.Minute, "A b")
	w.must(replacement("b", &tarnv1.DrainTarget{HostId: "a"}))
	if w.after(time.Minute, "A b"); !strings.Contains(fmt.Sprint(w.drainObstacles("b")), "nowhere to go") {
		t.Errorf("the obstacles are %q", w.drainObstacles("b"))
	}
	w.addHost("c", "zc", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.after(time.Minute, "A c")
}

func TestDrainIntoOneZone(t *testing.T) {
	for _, kept := range []bool{true, false} {
		w := zoneWorld(t, "a a2 b")
		if kept {
			w.addKept("s", "a", 2)
		} else {
			w.addShare("s", "a", "readable", 10*time.Second)
			w.run(2 * time.Second)
			w.addReplica("s", "b")
		}
		w.after(2*time.Minute, "A b")
		w.must(replacement("b", nil))
		h, _ := w.fsm.View().Host("b")
		if plan := PreviewDrain(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), h, nil).Moves; len(plan) != 1 || !plan[0].GetSharesZone() || plan[0].GetTo() != "a2#p" {
			t.Errorf("the plan is %v", plan)
		}
		if w.after(time.Minute, "A a2"); w.shortfall("s") != (Shortfall{Zone: "za"}) {
			t.Errorf("in one zone: %+v", w.shortfall("s"))
		}
		w.setAdmin("b", enabled)
		if !kept {
			if w.after(time.Minute, "A a2"); w.shortfall("s") != (Shortfall{Zone: "za", Movable: true}) {
				t.Errorf("with room: %+v", w.shortfall("s"))
			}
			w.rebalance()
		}
		if w.after(time.Minute, "A b"); w.shortfall("s") != (Shortfall{}) {
			t.Errorf("in two zones: %+v", w.shortfall("s"))
		}
	}
}

func TestOneZoneByChoiceIsNoProblem(t *testing.T) {
	w := zoneWorld(t, "a a2 a3 b")
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "a2")
	w.run(time.Minute)
	w.must(replacement("a2", nil))
	w.after(time.Minute, "A a3")

	one := zoneWorld(t, "a a2")
	one.addKept("s", "a", 2)
	if one.after(time.Minute, "A a2"); w.shortfall("s") != (Shortfall{}) || one.shortfall("s") != (Shortfall{}) {
		t.Errorf("placed by a person: %+v; in a cluster of one zone: %+v", w.shortfall("s"), one.shortfall("s"))
	}
}

// TestEarlierDrainIntoOneZoneIsMended: a drain before command version 11 left only its metadata.
func TestEarlierDrainIntoOneZoneIsMended(t *testing.T) {
	w := zoneWorld(t, "a a2 b")
	w.addKept("s", "a", 2)
	w.after(2*time.Minute, "A b")
	old := w.replicaOn("s", "b")
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica: &tarnv1.Replica{Id: "heir", ShareId: "s", HostId: "a2", Pool: "p", Metadata: map[string]string{"tarn:replaces": old.GetId()}},
	}}})
	w.must(deleteOf(old))
	w.after(time.Minute, "A b")
}

// spareWorld has the share s on a, with a copy on b, which has just died.
func spareWorld(t *testing.T) *world {
	w := zoneWorld(t, "a b c")
	w.addKept("s", "a", 2)
	w.after(2*time.Minute, "A b")
	w.hosts["b"].cut = true
	return w
}

func TestSpareComesAndGoes(t *testing.T) {
	w := spareWorld(t)
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutQuota{PutQuota: &raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{ProjectId: "p", Limits: map[string]int64{raftfsm.QuotaShareReplicas: 2}}}}})
	w.after(2*time.Minute, "A b")
	w.after(time.Minute, "A b c+")
	made := w.creations()
	for range 3 { // it flaps
		w.hosts["b"].cut = false
		w.after(time.Minute, "A b c+")
		w.hosts["b"].cut = true
		w.after(3*time.Minute, "A b c+")
	}
	w.hosts["b"].cut = false
	if w.after(3*time.Minute, "A b"); w.creations() != made {
		t.Errorf("%d more copies were made", w.creations()-made)
	}
}

func TestSpareForALostPool(t *testing.T) {
	w := spareWorld(t)
	w.hosts["b"].cut, w.hosts["b"].health = false, "SUSPENDED"
	w.after(time.Minute, "A b")
	w.after(2*time.Minute, "A b c+")
	w.hosts["b"].health = "ONLINE"
	w.after(time.Minute, "A b c+")
	w.after(2*time.Minute, "A b")
}

func TestSpareStays(t *testing.T) {
	w := spareWorld(t)
	w.after(3*time.Minute, "A b c+")
	w.promote("s", "c", "there", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.hosts["b"].cut = false
	w.after(5*time.Minute, "a b C+")

	// The returned copy has more states, but not this one.
	spare := w.hosts["c"].data[w.replicaOn("s", "c").GetId()]
	spare.sole, w.hosts["b"].data[w.replicaOn("s", "b").GetId()].sole = []uint64{9001}, []uint64{9002, 9003}
	w.hosts["a"].data["s-a"].sole = []uint64{9002, 9003}
	w.promote("s", "a", "back", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.after(5*time.Minute, "A b c+")
	if why := PlacementWait(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.replicaOn("s", "c")); !strings.Contains(why, "1 more state of") {
		t.Errorf("it stays because %q", why)
	}
	spare.sole = nil
	w.after(time.Minute, "A b")
}

func TestSpareTakesThePlaceOfARemovedCopy(t *testing.T) {
	w := spareWorld(t)
	w.after(3*time.Minute, "A b c+")
	made := w.creations()
	w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c", Force: true}))
	if w.after(time.Minute, "A c"); w.creations() != made {
		t.Error("another copy was made")
	}
}

func TestSpareDoesNotHinderADeletion(t *testing.T) {
	w := spareWorld(t)
	w.after(3*time.Minute, "A b c+")
	w.hosts["b"].cut = false
	w.must(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: "s"}}})
	w.after(time.Minute, "")
}

func TestBrakesOfRepair(t *testing.T) {
	for name, c := range map[string]struct {
		brake, release func(*world)
		says           string
	}{
		"disabled":    {func(w *world) { w.setAdmin("b", disabled) }, func(w *world) { w.setAdmin("b", enabled) }, "<nil>"},
		"evacuated":   {func(w *world) { w.setEvacuated("b", true) }, func(w *world) { w.setEvacuated("b", false) }, "<nil>"},
		"full pool":   {func(w *world) { w.hosts["c"].full = true }, func(w *world) { w.hosts["c"].full = false }, "without room"},
		"no source":   {func(w *world) { w.hosts["a"].cut = true }, func(w *world) { w.hosts["a"].cut = false }, "<nil>"},
		"the reserve": {func(w *world) { w.hosts["a"].adds = &tarnv1.ReplicaReport{UsedBytes: 960 << 30} }, func(w *world) { w.hosts["a"].adds = nil }, "without room"},
		"many silent": {func(w *world) {
			for _, name := range []string{"b2", "b3"} {
				w.addHost(name, "zb", tarnv1.FenceClass_FENCE_CLASS_HELPER)
				w.hosts[name].cut = true
			}
		}, func(w *world) { w.hosts["b2"].cut, w.hosts["b2"].health, w.hosts["b2"].full = false, "ONLINE", true }, "more than half"},
	} {
		t.Run(name, func(t *testing.T) {
			w := spareWorld(t)
			c.brake(w)
			if w.after(10*time.Minute, "A b"); !strings.Contains(fmt.Sprint(w.shortfall("s").Missing), c.says) {
				t.Errorf("the shortfall is %+v", w.shortfall("s"))
			}
			c.release(w)
			w.after(3*time.Minute, "A b c+")
		})
	}
}

func TestNoRepairIfNever(t *testing.T) {
	w := zoneWorld(t, "a b c")
	w.specs = map[string]string{"tarn:replicas": "2", "tarn:repair_after": "never"}
	w.addShare("s", "a", "readable", 10*time.Second)
	w.after(time.Minute, "A b")
	w.hosts["b"].cut = true
	w.after(35*time.Minute, "A b")
}

// TestSharesWithoutACopyComeFirst: the host of all owners sends two spares at a time.
func TestSharesWithoutACopyComeFirst(t *testing.T) {
	w := zoneWorld(t, "a b c")
	for _, name := range []string{"a1", "a2", "a3"} {
		w.addKept(name, "a", 3)
	}
	w.run(time.Minute)
	w.setAdmin("c", disabled)
	for _, name := range []string{"z1", "z2", "z3"} {
		w.addKept(name, "a", 2)
	}
	w.run(time.Minute)
	for _, name := range []string{"d", "e"} {
		w.addHost(name, "z"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
		w.hosts[name].alone = true
	}
	w.hosts["b"].cut = true
	spares := func() (of []string) {
		for r := range w.fsm.View().Replicas() {
			if r.GetSpareFor() != "" {
				of = append(of, r.GetShareId())
			}
		}
		return slices.Sorted(slices.Values(of))
	}
	if w.run(5 * time.Minute); !slices.Equal(spares(), []string{"z1", "z2"}) {
		t.Errorf("while the transfers last, the spares are of %v", spares())
	}
	w.hosts["d"].alone, w.hosts["e"].alone = false, false
	if w.run(time.Minute); len(spares()) != 6 {
		t.Errorf("at the end the spares are of %v", spares())
	}
}

func TestSpareOfAGroup(t *testing.T) {
	w := groupWorldWith(t, map[string]string{"tarn:replicas": "2", "tarn:repair_after": "2m"}, "x", "x/y")
	w.detailed, w.hosts["b"].cut = true, true
	w.after(3*time.Minute, "A b c+")
	if w.copies("s") != 2 || len(w.hosts["c"].data) != 3 {
		t.Errorf("the spare has the datasets %v", w.hosts["c"].datasets())
	}
	w.hosts["b"].cut = false
	w.hosts["c"].adopted = true
	w.after(3*time.Minute, "A b c+")
	w.hosts["c"].adopted = false
	if w.after(time.Minute, "A b"); len(w.hosts["c"].data) != 0 {
		t.Errorf("these datasets are left: %v", w.hosts["c"].datasets())
	}
}

// rebalance carries a plan out as far as the hosts are free, and returns it.
func (w *world) rebalance() []*tarnv1.PlannedMove {
	balancer := func() Balancer { return NewBalancer(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.id) }
	plan, b := balancer().Plan(), balancer()
	for _, m := range plan {
		if _, cmd := b.Advance(m.GetMove()); cmd != nil {
			w.must(cmd)
		}
	}
	return plan
}

func TestRebalanceFillsANewHost(t *testing.T) {
	w := zoneWorld(t, "a b")
	for i := range 10 {
		w.addKept(fmt.Sprint("s", i), "a", 2)
	}
	w.run(time.Minute)
	for _, name := range []string{"a2", "b2"} {
		w.addHost(name, "z"+name[:1], tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	w.run(time.Second)
	if plan := w.rebalance(); len(plan) != 5 || w.creations() != 12 {
		t.Errorf("%d moves are planned, and %d have begun", len(plan), w.creations()-10)
	}
	for range 3 {
		w.run(10 * time.Second)
		w.rebalance()
	}
	got := fmt.Sprint(len(w.hosts["a"].data), len(w.hosts["a2"].data), len(w.hosts["b"].data), len(w.hosts["b2"].data))
	if left := w.rebalance(); got != "10 0 5 5" || len(left) != 0 {
		t.Errorf("the hosts have %s replicas, and %v are still planned", got, left)
	}
}

func TestLossEndsOnlyIfItWasNone(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*simHost)
		losses    int
	}{
		"nothing was written": {func(*simHost) {}, 0},
		"a write":             {func(h *simHost) { h.data["s-a"].dirty = true }, 1},
		"the dataset is gone": {func(h *simHost) { clear(h.data) }, 1},
	} {
		w := copiedWorld(t)
		w.detailed, w.hosts["a"].cut = true, true
		w.run(20 * time.Second)
		w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
		w.after(time.Minute, "a B")
		before, _ := w.fsm.View().Share("s")
		c.meanwhile(w.hosts["a"])
		w.hosts["a"].cut = false
		w.run(time.Minute)
		if after, _ := w.fsm.View().Share("s"); len(before.GetLosses()) != 1 || len(after.GetLosses()) != c.losses {
			t.Errorf("%s: the losses were %v, and are %v", name, before.GetLosses(), after.GetLosses())
		}
	}
}

func TestGroupsLossIsThatOfAnyMember(t *testing.T) {
	for _, written := range []bool{false, true} {
		w := groupWorld(t, "x", "y")
		w.detailed, w.hosts["a"].cut = true, true
		w.run(20 * time.Second)
		w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
		w.after(time.Minute, "a B")
		for _, r := range w.hosts["a"].data {
			r.dirty = written && r.dataset == simRoot+"/y"
		}
		w.hosts["a"].cut = false
		w.run(time.Minute)
		if s, _ := w.fsm.View().Share("s"); (len(s.GetLosses()) == 1) != written || written && !w.fsm.View().IsCertain(s, s.GetLosses()[0]) {
			t.Errorf("written %v: the losses are %v", written, s.GetLosses())
		}
	}
}

func TestReplicasRememberWhereAShareCameFrom(t *testing.T) {
	w := copiedWorld(t)
	w.addReplica("s", "c")
	moves := func(to, want string) {
		t.Helper()
		w.run(time.Minute)
		w.promote("s", to, w.id(), tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
		w.run(time.Minute)
		got := ""
		for _, r := range w.fsm.View().ReplicasOfShare("s") {
			if r.GetDisplacedInEpoch() > 0 {
				got += r.GetHostId()
			}
		}
		if got != want || w.ownerOf("s") != to {
			t.Fatalf("on %s the share may fail back to %q, want %q", w.ownerOf("s"), got, want)
		}
	}
	w.setEvacuated("a", true)
	moves("b", "a")
	w.setEvacuated("b", true)
	moves("c", "ab")
	moves("b", "a")
	moves("c", "ab")
	moves("a", "")
	moves("b", "a")
	w.setEvacuated("b", false)
	moves("c", "") // a person's choice
}
