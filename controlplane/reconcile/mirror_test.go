package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"tarn/controlplane/observe"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// TestRandomMirror changes the members of a writable share under writes and faults of every kind. No
// client may read old data, and in the end every replica has every acknowledged write.
func TestRandomMirror(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newMirrorWorld(t, "a", "b", "c", "d")
		for i := range rapid.IntRange(1, 25).Draw(t, "steps") {
			w.disturbMirror(t, i)
			if ticks := time.Duration(rapid.SampledFrom([]int{1, 1, 2, 3, 8, 40}).Draw(t, "ticks")) * tick; ticks < 10*tick && rapid.Bool().Draw(t, "writes") {
				w.runWith(ticks, w.write)
			} else {
				w.run(ticks)
			}
		}
		w.calm()
	})
}

func (w *mirrorWorld) disturbMirror(t *rapid.T, i int) {
	host, other := rapid.SampledFrom(w.names).Draw(t, "host"), rapid.SampledFrom(w.names).Draw(t, "other")
	some := rapid.SampledFrom(w.fsm.View().ReplicasOfShare("s")).Draw(t, "replica")
	// The state machine refuses the requests that do not fit the moment.
	switch rapid.SampledFrom([]string{"grow", "grow", "grow", "replace", "replace", "delete", "kill", "swap", "swap", "deaf", "cut", "mend", "mend", "leader", "snapshot"}).Draw(t, "event") {
	case "grow":
		_ = w.grow(host, other)
	case "replace":
		_ = w.replace(some, host)
	case "delete":
		_ = w.command(deleteOf(some))
	case "kill":
		w.dead[host] = true
	case "swap":
		w.dieInPreOp(host, other)
		w.checkMirror()
		w.dead = map[string]bool{host: true}
	case "deaf":
		w.deaf[host] = true
	case "cut":
		w.cut[[2]string{min(host, other), max(host, other)}] = host != other
	case "mend":
		clear(w.dead)
		clear(w.deaf)
		clear(w.cut)
	case "leader":
		w.lead()
	case "snapshot":
		w.snapshot(fmt.Sprint("snap", i))
	}
}

// three returns a writable share with replicas on a, b and c, of which c's came unasked.
func three(t *testing.T) *mirrorWorld {
	w := newMirrorWorld(t, "a", "b", "c", "d")
	w.write()
	if err := w.grow("b", "c"); err != nil {
		t.Fatal(err)
	}
	w.runWith(2*time.Second, w.write)
	w.calm()
	return w
}

func hostsOf(replicas []*tarnv1.Replica) (hosts string) {
	for _, r := range replicas {
		hosts += r.GetHostId()
	}
	return hosts
}

func refusedWith(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a refusal with %q", err, text)
	}
}

func TestDeletingOneOfThreeLeavesOne(t *testing.T) {
	for deleted, stays := range map[string]string{"a": "b", "b": "a", "c": "a"} {
		w := three(t)
		w.must(deleteOf(w.replicaOn("s", deleted)))
		w.runWith(5*time.Second, w.write)
		if got := hostsOf(w.calm()); got != stays || len(w.aside) != 0 {
			t.Errorf("without %s: %q remains and %d bricks are aside, want %q and none", deleted, got, len(w.aside), stays)
		}
		refusedWith(t, w.command(deleteOf(w.replicaOn("s", stays))), "last active replica")
		w.must(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: "s"}}})
		if w.run(2 * time.Second); w.share() != nil || len(w.bricks) != 0 {
			t.Errorf("left over: %v, %d bricks", w.share(), len(w.bricks))
		}
	}
}

// Without the new brick, the first would never get the write that it missed during the replacement.
func TestDeletionWaitsUntilAReplacementRuns(t *testing.T) {
	w := three(t)
	w.cut[[2]string{"a", "b"}], w.cut[[2]string{"a", "c"}] = true, true
	w.write()
	clear(w.cut)
	if err := w.replace(w.replicaOn("s", "b"), "d"); err != nil {
		t.Fatal(err)
	}
	for _, host := range []string{"a", "c", "d"} {
		refusedWith(t, w.command(deleteOf(w.replicaOn("s", host))), "has not begun to be filled")
	}
	for len(raftfsm.InSlots(w.share(), raftfsm.SlotMarking)) > 0 {
		w.run(tick)
	}
	w.must(deleteOf(w.replicaOn("s", "d")))
	if got := hostsOf(w.calm()); got != "a" {
		t.Errorf("%q remains, want a", got)
	}
}

// TestRandomMirror found this: the share stayed at two replicas, one of them leaving for ever.
func TestDeletingAReplacementOnADeafHost(t *testing.T) {
	w := three(t)
	w.deaf["d"] = true
	if err := w.replace(w.replicaOn("s", "b"), "d"); err != nil {
		t.Fatal(err)
	}
	w.runWith(3*tick, w.write)
	_ = w.command(deleteOf(w.replicaOn("s", "d"))) // may be refused, but must not leave the share stuck
	w.runWith(tick, w.write)
	w.calm()
}

func TestMirrorRefusals(t *testing.T) {
	w := three(t)
	refusedWith(t, w.grow("d", "a"), "never a fourth")
	refusedWith(t, w.replace(w.replicaOn("s", "a"), "b"), "three hosts")
	refusedWith(t, w.command(&raftv1.Command{Verb: &raftv1.Command_UnmanageReplica{UnmanageReplica: &raftv1.UnmanageReplica{Id: "first"}}}), "unmanage is not available")
	w.dead["b"] = true
	w.runWith(time.Minute, w.write)
	if state := w.replicaOn("s", "b").GetReplicaState(); state != tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC {
		t.Errorf("the dead host's replica is %s", state)
	}
	refusedWith(t, w.command(deleteOf(w.replicaOn("s", "a"))), "not active")
	refusedWith(t, w.replace(w.replicaOn("s", "c"), "d"), "may have to heal from it")
	if got := len(w.calm()); got != 3 {
		t.Errorf("%d replicas after the refusals", got)
	}
}

func TestAddressLeavesADeadHostWhenItsLeaseEnds(t *testing.T) {
	w := three(t)
	w.dead["a"] = true
	w.run(w.policy.LeaseWait + 2*time.Second)
	if owner := w.bricks[w.share().GetFencing().GetOwnerReplicaId()]; owner.host == "a" || !w.hasAddress(owner) {
		t.Errorf("the owner is on %s: %v", owner.host, w.share().GetMirror())
	}
}

func TestAddressLeavesAHostWithoutQuorum(t *testing.T) {
	w := three(t)
	w.cut[[2]string{"a", "b"}], w.cut[[2]string{"a", "c"}] = true, true
	w.runWith(observe.DefaultReportInterval+3*time.Second, w.write)
	if owner := w.bricks[w.share().GetFencing().GetOwnerReplicaId()]; owner.host == "a" || !w.hasAddress(owner) {
		t.Errorf("the owner is on %s: %v", owner.host, w.share().GetMirror())
	}
	w.calm()
}

func TestForceLeavesTheLastHostAndKeepsTheOthersAside(t *testing.T) {
	w := three(t)
	w.dead["a"], w.dead["b"] = true, true
	w.run(time.Minute)
	w.must(forcedDeletion(w.replicaOn("s", "a")))
	w.run(30 * time.Second)
	if got := hostsOf(w.fsm.View().ReplicasOfShare("s")); got != "c" || !w.hasAddress(w.bricks[w.replicaOn("s", "c").GetId()]) {
		t.Fatalf("replicas are on %q: %v", got, w.share().GetMirror())
	}
	if w.calm(); len(w.aside) != 2 {
		t.Errorf("%d bricks are kept aside", len(w.aside))
	}
}

func forcedDeletion(r *tarnv1.Replica) *raftv1.Command {
	cmd := deleteOf(r)
	cmd.GetDeleteReplica().Force = true
	return cmd
}

// behind returns three replicas, of which the one on host has just come back and lacks many writes.
func behind(t *testing.T, host string) *mirrorWorld {
	w := three(t)
	w.dead[host] = true
	w.runWith(time.Minute, w.write)
	w.dead[host] = false
	return w
}

func TestNewBrickDoesNotVouchForAnOldOne(t *testing.T) {
	w := behind(t, "a")
	w.dead["c"] = true
	w.run(time.Minute)
	if err := w.replace(w.replicaOn("s", "c"), "d"); err != nil {
		t.Fatal(err)
	}
	w.run(2 * time.Second)
	w.dead["b"] = true // the only brick that knows what a lacks
	w.run(time.Minute)
	refusedWith(t, w.command(deleteOf(w.replicaOn("s", "b"))), "not active")
	w.calm()
}

func TestForceWaitsForAHealThatCanEnd(t *testing.T) {
	w := three(t)
	w.cut[[2]string{"a", "b"}], w.cut[[2]string{"a", "c"}] = true, true
	for range 50 {
		w.write()
	}
	clear(w.cut)
	w.must(forcedDeletion(w.replicaOn("s", "b")))
	w.act("a") // it reports the new revision before the others
	w.leader()
	w.calm()
}

func TestSurvivorThatDiesIsDeletedByForce(t *testing.T) {
	w := three(t)
	w.must(deleteOf(w.replicaOn("s", "c")))
	w.dead["a"] = true
	w.run(time.Minute)
	w.must(forcedDeletion(w.replicaOn("s", "a")))
	w.run(30 * time.Second)
	if left := w.fsm.View().ReplicasOfShare("s"); hostsOf(left) != "b" || !w.hasAddress(w.bricks[left[0].GetId()]) {
		t.Errorf("replicas are on %q: %v", hostsOf(left), w.share().GetMirror())
	}
	w.calm()
}

func TestForcePrefersAReplicaThatIsBehindToALostOne(t *testing.T) {
	w := behind(t, "c")
	w.dead["a"], w.dead["b"] = true, true
	w.run(time.Minute)
	if stays, err := w.fsm.View().Survivor(w.share(), w.replicaOn("s", "b"), true); err != nil || stays.GetHostId() != "c" {
		t.Errorf("%v would remain: %v", stays, err)
	}
}

func TestDrainLeavesTheLastQuorumAlone(t *testing.T) {
	w := behind(t, "c")
	w.dead["a"] = true
	w.run(time.Minute)
	w.drain("c")
	w.runWith(time.Minute, w.write)
	good := w.bricks[w.replicaOn("s", "b").GetId()]
	if len(w.links(good)) != 2 || w.serves(good) {
		t.Errorf("want two bricks that wait for a third: %v", w.share().GetMirror())
	}
	w.drain("a")
	if w.run(time.Minute); !w.serves(good) {
		t.Errorf("the share is not served: %v", w.share().GetMirror())
	}
}

func (w *mirrorWorld) drain(host string) {
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: host, AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
}

func TestDrainKeepsTheNumberOfReplicas(t *testing.T) {
	w := three(t)
	w.drain("a")
	w.runWith(3*time.Second, w.write)
	if got := hostsOf(w.calm()); got != "bcd" || len(w.aside) != 1 {
		t.Errorf("replicas are on %q, and %d bricks are kept aside", got, len(w.aside))
	}

	w = newMirrorWorld(t, "a", "b", "c")
	w.drain("a")
	w.runWith(3*time.Second, w.write)
	if got := hostsOf(w.calm()); len(got) != 1 || got == "a" {
		t.Errorf("the single replica is on %q", got)
	}
}

func TestSnapshotStaysWithTheReplicasThatTookIt(t *testing.T) {
	w := newMirrorWorld(t, "a", "b", "c")
	w.snapshot("early")
	w.run(3 * time.Second)
	w.drain("a")
	if blockers := DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a"); len(blockers) != 1 || !strings.Contains(blockers[0], "snapshot early") {
		t.Errorf("the drain waits for %q", blockers)
	}

	w = three(t)
	w.dead["c"] = true
	w.write()
	w.snapshot("degraded")
	w.run(10 * time.Second)
	snap, _ := w.fsm.View().Snapshot("degraded")
	if w.calm(); w.fsm.View().SnapshotStatus(snap) != tarnv1.Status_STATUS_AVAILABLE {
		t.Errorf("the snapshot is %s", w.fsm.View().SnapshotStatus(snap))
	}
	for host, want := range map[string]uint64{"a": 'a', "b": 'b', "c": 0} {
		if i, _ := w.fsm.View().InstanceOn("degraded", w.replicaOn("s", host).GetId()); i.GetGuid() != want {
			t.Errorf("the instance on %s has GUID %d, want %d", host, i.GetGuid(), want)
		}
	}
}

func TestRestoredMirror(t *testing.T) {
	t.Run("same members", func(t *testing.T) {
		w := three(t)
		saved := w.backup()
		w.cut[[2]string{"a", "b"}], w.cut[[2]string{"a", "c"}] = true, true // the address moves, under a new epoch
		w.runWith(20*time.Second, w.write)
		w.calm()
		w.restore(saved)
		w.calm()
	})
	t.Run("a member was replaced", func(t *testing.T) {
		w := three(t)
		saved := w.backup()
		w.dead["c"] = true
		w.run(time.Minute)
		if err := w.replace(w.replicaOn("s", "c"), "d"); err != nil {
			t.Fatal(err)
		}
		w.runWith(10*time.Second, w.write)
		w.restore(saved)
		w.dead["c"], w.dead["d"] = false, true
		w.run(10 * time.Minute)
		w.deaf["a"], w.deaf["b"] = true, true // a new leader hears the old brick alone
		w.lead()
		w.run(10 * time.Minute)
		clear(w.deaf)
		w.run(time.Second)
		stale := w.replicaOn("s", "c")
		if !raftfsm.Unsettled(w.share()) {
			t.Fatal("the share is served with a brick that no other knows to be behind")
		}
		w.must(forcedDeletion(stale))
		w.run(time.Minute)
		if left := w.fsm.View().ReplicasOfShare("s"); len(left) != 1 || !w.serves(w.bricks[left[0].GetId()]) || len(w.aside) != 2 {
			t.Errorf("%d replicas are left: %v", len(left), w.share())
		}
	})
}
