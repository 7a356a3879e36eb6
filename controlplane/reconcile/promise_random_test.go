package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fleet is a world whose every step of placement is compared with the promise. It judges by the hosts' true state, and
// shares no code with the planner.
type fleet struct {
	*world
	// promise is the number of replicas of each share, and zones in how many zones it began.
	promise, zones map[string]int
	// diedAt is when each host that is away was cut off or lost its pool.
	diedAt map[string]time.Time
	// names are the hosts at home, and draw makes a choice.
	names []string
	draw  func(label string, from ...string) string
}

// TestRandomFleet lets hosts die, return, drain, be replaced and fill up, snapshots come and go, and leaders change.
func TestRandomFleet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hosts := rapid.SampledFrom([]string{"a a2 b b2 c c2", "a a2 b c", "a a2 a3 b", "a a2 a3"}).Draw(t, "hosts")
		f := newFleet(t, hosts, func(label string, from ...string) string { return rapid.SampledFrom(from).Draw(t, label) })
		f.play(stories[f.draw("story", append([]string{"", "", ""}, slices.Sorted(maps.Keys(stories))...)...)])
		for range rapid.IntRange(1, 14).Draw(t, "steps") {
			f.disturb(f.draw("event", events...), f.draw("host", f.names...))
			f.run(rapid.SampledFrom([]time.Duration{tick, 2 * tick, 3 * tick, 20 * time.Second, 150 * time.Second}).Draw(t, "pause"))
			f.checkQuota()
		}
		f.rest()
		for name, h := range f.hosts {
			h.full = false
			f.disturb("return", name)
			f.setAdmin(name, enabled)
		}
		f.rest()
		f.ledger.checkDebts()
		for id := range f.promise {
			if short := f.shortfall(id); strings.HasPrefix(id, "kept") && short != (Shortfall{}) && (short.Zone == "" || f.zones[id] == f.promise[id]) {
				t.Fatalf("all is well, and %s on %q has %+v", id, f.placement(id), short)
			}
		}
	})
}

// boxHost has the off-site copy of the share "alone".
const boxHost = "box"

// stories are sequences of events that chance alone would rarely bring. Each has a share, and then events for the host
// of its owner, its first copy or its newest replica, and pauses.
var stories = map[string]string{
	"the new copy of a move is the last":  "by-hand die:copy 20s move:copy 5s write:owner 20s drain:newest 5s die:owner 60s",
	"a new leader has no report":          "kept history:copy 5s drain:copy 20s die:copy leader:copy 60s return:copy 20s",
	"the copy has another tool's history": "kept monthly:copy 5s drain:copy 60s",
	"the off-site copy is away":           "alone write:owner 5s box:owner write:owner 5s write:owner 5s write:owner 5s drain:owner 60s",
	"a snapshot by hand moves on":         "by-hand hand:owner 5s write:owner 5s drain:owner 60s write:owner 5s write:owner 90s",
}

func firstChoice(_ string, from ...string) string { return from[0] }

func TestStoriesOfTheFleet(t *testing.T) {
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, "a b c d", firstChoice)
			f.play(story)
			f.ledger.checkDebts()
		})
	}
}

func TestDrainEndsAlthoughItsFirstHeirIsLost(t *testing.T) {
	f := newFleet(t, "a b c", firstChoice)
	f.disturb("drain", "a")
	heir := ""
	for heir == "" {
		f.run(tick)
		for _, r := range f.fsm.View().ReplicasOfShare("alone") {
			if r.GetHostId() != "a" && !raftfsm.IsOffsite(r) && r.GetLaunchedAt() != nil {
				heir = r.GetHostId()
			}
		}
	}
	f.disturb("die", heir)
	f.run(150 * time.Second)
	f.disturb("drain", heir)
	f.rest()
	if f.replicaOn("alone", "a") != nil {
		t.Errorf("the share is on %q", f.placement("alone"))
	}
}

func (f *fleet) play(story string) {
	share, rest, _ := strings.Cut(story, " ")
	hosts := map[string]string{}
	for word := range strings.FieldsSeq(rest) {
		all := f.fsm.View().ReplicasOfShare(share)
		hosts["owner"], hosts["copy"], hosts["newest"] = f.ownerOf(share), cmp.Or(hosts["copy"], all[1].GetHostId()), all[len(all)-1].GetHostId()
		if event, host, is := strings.Cut(word, ":"); is {
			f.disturb(event, hosts[host])
		} else {
			pause, _ := time.ParseDuration(word)
			f.run(pause)
		}
	}
}

func newFleet(t fataler, hosts string, draw func(string, ...string) string) *fleet {
	f := &fleet{
		world: zoneWorld(t, hosts), promise: map[string]int{"kept": 2, "kept-too": 2, "kept-thrice": 3, "by-hand": 2, "alone": 1}, zones: map[string]int{},
		diedAt: map[string]time.Time{}, names: strings.Fields(hosts), draw: draw,
	}
	f.ledger = &ledger{fleet: f, aside: map[uint64]bool{}, vanished: map[uint64]time.Time{}}
	f.policy.DrainPause = 15 * time.Second
	for _, id := range []string{"kept", "kept-too", "kept-thrice"} {
		f.addKept(id, draw(id, f.names...), f.promise[id])
	}
	f.addShare("by-hand", "a", "dr", 10*time.Second)
	f.addShare("alone", "a", "dr", 10*time.Second)
	f.run(2 * time.Second)
	f.addReplica("by-hand", draw("copy", f.names[1:]...))
	f.addBox("alone")
	f.run(10 * time.Second)
	for _, r := range f.fsm.View().ReplicasOfShare("kept-thrice") {
		keep := draw("policy", "", "none", "10d:1m", "20d:all", "365d:1d")
		f.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: r.GetId(), Keep: keep, Now: true}}})
	}
	f.run(60 * time.Second)
	for id := range f.promise {
		f.zones[id] = countDistinct(f.living(id))
	}
	f.audit = f.checkStep
	return f
}

// addBox gives a share an off-site copy that keeps every state.
func (w *world) addBox(share string) {
	host, _ := w.fsm.View().Host("a")
	host = proto.CloneOf(host)
	host.Id, host.Name, host.AvailabilityZone, host.Address, host.Offsite = boxHost, boxHost, boxHost, "", true
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: host}}})
	w.hosts[boxHost], w.order = &simHost{w: w, id: boxHost, session: "1", data: map[string]*simReplica{}}, append(w.order, boxHost)
	w.must(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{
		Replica: &tarnv1.Replica{Id: share + "-box", ShareId: share, HostId: boxHost, Pool: "p", Keep: "30d:all"},
	}}})
}

var events = strings.Fields(`die die zone pool return return drain drain drain replace enable disable fill leader failover rebalance
	write write history monthly hand user vanish box mute`)

// changeData is disturb for the events that change one dataset.
func (f *fleet) changeData(event string, h *simHost, r *simReplica) {
	switch active := r.role == tarnv1.Role_ROLE_ACTIVE && h.leased(); {
	case event == "write":
		r.dirty = active
	case r.head() == 0 || f.dead(h.id, 0) || r.role == tarnv1.Role_ROLE_DELETING:
	case event == "hand" && active:
		parent := r.head()
		f.taken[h.snapshot(r)] = simSnapshot{at: f.now, parent: parent, name: "hand", madeOn: r}
	case event == "user" && active && r.share == "kept-too":
		f.addSnapshot(r.share, f.id())
	case event == "vanish" && len(r.history) > 1:
		f.ledger.vanished[r.history[0]], r.history = f.now, r.history[1:]
	case (event == "history" || event == "monthly") && (r.share == "kept" || r.share == "kept-thrice"): // the others have pruned it
		guid := f.newGUID()
		f.taken[guid] = simSnapshot{at: f.taken[r.history[0]].at.Add(-48 * time.Hour), name: strings.TrimPrefix(event, "history")}
		r.history = slices.Concat([]uint64{guid}, r.history)
	}
}

// move begins to move the copy of "by-hand" from a host to any other.
func (f *fleet) move(from string) {
	for _, to := range f.names {
		move := &tarnv1.Move{Id: f.id(), ShareId: "by-hand", FromReplicaId: f.replicaOn("by-hand", from).GetId(), ToHostId: to, ToPool: "p"}
		if _, cmd := NewBalancer(f.policy, f.fsm.View(), f.soft.Snapshot(f.now, f.leases), f.id).Advance(move); cmd != nil {
			f.must(cmd)
		}
	}
}

func (f *fleet) disturb(event, name string) {
	h := f.hosts[name]
	dies := func(name string) {
		if _, dead := f.diedAt[name]; !dead {
			f.diedAt[name] = f.now
		}
	}
	switch event {
	case "die":
		dies(name)
		h.cut = true
	case "zone":
		for _, other := range f.names {
			if other[0] == name[0] {
				dies(other)
				f.hosts[other].cut = true
			}
		}
	case "pool":
		dies(name)
		h.health = "SUSPENDED"
	case "return":
		h.cut, h.health, h.loses = false, "ONLINE", 0 // until a report arrives, it is still lost for the leader
		delete(f.diedAt, name)
	case "drain":
		f.must(replacement(name, nil))
	case "replace":
		if to := f.draw("to", f.names...); to != name {
			f.must(replacement(name, &tarnv1.DrainTarget{HostId: to, Force: h.cut}))
		}
	case "enable":
		f.setAdmin(name, enabled)
	case "disable":
		f.setAdmin(name, disabled)
	case "fill":
		h.full, h.loses = !h.full, 0
	case "leader":
		f.lead()
	case "failover":
		for _, s := range ForeseeHost(f.policy, f.fsm.View(), f.soft.Snapshot(f.now, f.leases), name).Shares {
			if h.cut && s.Target != nil && s.OpID == "" {
				f.promote(s.Share.GetId(), s.Target.GetHostId(), f.id(), tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0)
			}
		}
	case "box":
		f.hosts[boxHost].cut = !f.hosts[boxHost].cut
	case "mute":
		if seen, _ := f.soft.Host(name); seen != nil && seen.At.Equal(f.now) {
			h.loses = 6
		}
	case "move":
		f.move(name)
	case "rebalance":
		f.rebalance()
	default:
		for _, id := range slices.Sorted(maps.Keys(h.data)) {
			f.changeData(event, h, h.data[id])
		}
	}
}

// noticed is how long the leader may take to notice a death.
const noticed = 7 * time.Second

func (f *fleet) dead(host string, atLeast time.Duration) bool {
	at, is := f.diedAt[host]
	return is && f.now.Sub(at) >= atLeast
}

// living returns the zones of the replicas that are active or in sync, on hosts that the leader may take for alive.
func (f *fleet) living(share string, except ...string) (zones []string) {
	for _, r := range f.fsm.View().ReplicasOfShare(share) {
		data := f.hosts[r.GetHostId()].data[r.GetId()]
		if data != nil && data.head() != 0 && !f.dead(r.GetHostId(), noticed) && !raftfsm.IsGoing(r) && !raftfsm.IsOffsite(r) && !slices.Contains(except, r.GetId()) &&
			r.GetReplicaState() <= tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
			zones = append(zones, r.GetAvailabilityZone())
		}
	}
	return zones
}

func countDistinct(all []string) int { return len(slices.Compact(slices.Sorted(slices.Values(all)))) }

func (f *fleet) admin(host string) tarnv1.HostAdminState {
	h, _ := f.fsm.View().Host(host)
	return h.GetAdminState()
}

func (f *fleet) checkStep(cmd *raftv1.Command) {
	view := f.fsm.View()
	if r, _ := view.Replica(cmd.GetDeleteReplica().GetId()); r != nil && !raftfsm.IsGoing(r) {
		f.checkDeletion(r)
	}
	if r := cmd.GetCreateReplica().GetReplica(); r != nil {
		f.checkCreation(r)
	}
	if c := cmd.GetPromoteReplica(); c != nil && !c.GetLastResort() {
		r, _ := view.Replica(c.GetId())
		if owner := f.ownerOf(r.GetShareId()); f.admin(owner) != tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING {
			f.t.Fatalf("%s is promoted, and %s is not drained", r.GetId(), owner)
		}
		f.ledger.checkHandOver(r)
	}
}

func (f *fleet) checkDeletion(r *tarnv1.Replica) {
	id := r.GetShareId()
	before, after := len(f.living(id)), len(f.living(id, r.GetId()))
	rows := len(slices.DeleteFunc(f.fsm.View().ReplicasOfShare(id), raftfsm.IsGoing))
	if after < min(before, f.promise[id]) || rows <= f.promise[id] {
		f.t.Fatalf("deleting %s on %s leaves %d living replicas of %d, of %q", r.GetId(), r.GetHostId(), after, before, f.placement(id))
	}
}

func (f *fleet) checkCreation(r *tarnv1.Replica) {
	view, id := f.fsm.View(), r.GetShareId()
	if f.admin(r.GetHostId()) != enabled || f.hosts[r.GetHostId()].full && !f.dead(r.GetHostId(), 0) && f.soft.Snapshot(f.now, nil).Hosts[r.GetHostId()] != nil {
		f.t.Fatalf("%s gets a replica on %s, which is full or not enabled", id, r.GetHostId())
	}
	if !raftfsm.IsExtra(r) || len(r.GetMetadata()) > 0 {
		return
	}
	silent := 0
	for name, h := range f.hosts {
		if h.cut && f.dead(name, noticed) && f.now.Sub(h.heardAt) > noticed {
			silent++
		}
	}
	lost, _ := view.Replica(r.GetSpareFor())
	early := r.GetMovesFrom() == "" && !f.dead(lost.GetHostId(), 2*time.Minute) && !slices.ContainsFunc(view.ReplicasOfShare(id), raftfsm.IsExtra)
	if 2*silent > len(f.names) || early || id == "by-hand" || r.GetMovesFrom() == "" && f.admin(lost.GetHostId()) != enabled {
		f.t.Fatalf("%s on %q gets %v, with %d silent hosts", id, f.placement(id), r, silent)
	}
	filling := map[string]int{}
	for other := range view.Replicas() {
		if owner := f.ownerOf(other.GetShareId()); raftfsm.IsExtra(other) && other.GetLaunchedAt() == nil && !f.dead(other.GetHostId(), 0) && !f.dead(owner, 0) {
			filling[other.GetHostId()]++
			filling[owner]++
		}
	}
	if max(filling[r.GetHostId()], filling[f.ownerOf(id)]) >= repairsAtOnce {
		f.t.Fatalf("%v is a third repair: %v", r, filling)
	}
}

// checkQuota: the project is charged for the replicas that are not extra.
func (f *fleet) checkQuota() {
	want := int64(0)
	for r := range f.fsm.View().Replicas() {
		if !raftfsm.IsExtra(r) {
			want++
		}
	}
	if got := f.fsm.View().Usage("p", "", "")[raftfsm.QuotaShareReplicas]; got != want {
		f.t.Fatalf("%d replicas count for the quota, want %d", got, want)
	}
}

// rest waits until nothing moves any more. Then each share has its promise, or there is a reason.
func (f *fleet) rest() {
	f.run(3 * time.Minute) // a spare comes or goes after two
	before := len(f.log)
	f.run(30 * time.Second)
	for _, cmd := range f.log[before:] {
		if cmd.GetTransitions() == nil {
			f.t.Fatalf("the leader does not come to rest: %v", cmd)
		}
	}
	for id, promise := range f.promise {
		share, _ := f.fsm.View().Share(id)
		living, short := f.living(id), f.shortfall(id)
		if !MayBeWritten(share) || f.dead(f.ownerOf(id), 0) {
			continue // it is not served, which is a problem
		}
		// Without a spare, the problem is that of the copy's host.
		excused := slices.ContainsFunc(f.fsm.View().ReplicasOfShare(id), func(r *tarnv1.Replica) bool {
			return f.dead(r.GetHostId(), 0) && (id == "by-hand" || f.admin(r.GetHostId()) != enabled)
		})
		if len(living) < promise && short.Missing == nil && !excused {
			f.t.Fatalf("%s on %q has %d living replicas, and no reason", id, f.placement(id), len(living))
		}
		if len(living) >= promise && countDistinct(living) < f.zones[id] && short.Zone == "" && short.Missing == nil && !excused {
			f.t.Fatalf("%s on %q is in the zones %v, and that is no problem", id, f.placement(id), living)
		}
	}
	for name := range f.hosts {
		h, _ := f.fsm.View().Host(name)
		if n := len(slices.Collect(f.fsm.View().ReplicasOnHost(name))); draining(h) && len(DrainBlockers(f.policy, f.fsm.View(), f.soft.Snapshot(f.now, f.leases), name)) != n {
			f.t.Fatalf("the drain of %s does not say why its %d replicas stay", name, n)
		}
	}
}
