package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func replacement(host string, target *tarnv1.DrainTarget) *raftv1.Command {
	return &raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: host, AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING, Target: target,
	}}}
}

func (w *world) drainObstacles(name string) []string {
	h, _ := w.fsm.View().Host(name)
	obstacles := PreviewDrain(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), h, nil).Obstacles
	return obstacles
}

// TestDrainGoesToItsTarget, unless that would cost a share a copy or a zone: dr has a replica there already, and owned
// and second have one in its zone. A recent promotion does not hold the drain up.
func TestDrainGoesToItsTarget(t *testing.T) {
	w, _ := drainWorld(t)
	w.promote("second", "a", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.run(20 * time.Second)
	w.must(replacement("a", &tarnv1.DrainTarget{HostId: "d"}))
	w.run(2 * time.Minute)
	for share, want := range map[string]string{"owned": "b C", "second": "b C", "three": "b c D", "dr": "c D", "alone": "D"} {
		if got := w.placement(share); got != want {
			t.Errorf("share %s is on %q, want %q", share, got, want)
		}
	}
	if left := w.drainObstacles("a"); len(left) != 1 || !strings.Contains(left[0], "plain") {
		t.Errorf("the obstacles are %q", left)
	}
}

func TestDrainWaitsForItsTarget(t *testing.T) {
	for name, target := range map[string]*tarnv1.DrainTarget{"removed host": {HostId: "gone"}, "removed pool": {HostId: "c", Pool: "gone"}} {
		w := copiedWorld(t)
		w.must(replacement("b", target))
		w.run(time.Minute)
		if left := w.drainObstacles("b"); len(w.fsm.View().ReplicasOfShare("s")) != 2 || len(left) != 1 || !strings.Contains(left[0], "nowhere to go") {
			t.Errorf("%s: the obstacles are %q, the replicas %v", name, left, w.fsm.View().ReplicasOfShare("s"))
		}
	}
}

func (w *world) encrypt(name string) {
	h, _ := w.fsm.View().Host(name)
	h = proto.CloneOf(h)
	h.Pools[0].Capabilities = map[string]string{extraspec.EncryptsCapability: "true"}
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
}

func TestDrainToANamedPlainPoolIsBlocked(t *testing.T) {
	w := copiedWorld(t)
	for _, c := range []struct {
		encrypted string
		blocked   bool
	}{{"b", true}, {"c", false}} {
		w.encrypt(c.encrypted)
		w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c"}))
		h, _ := w.fsm.View().Host("b")
		moves := PreviewDrain(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), h, nil).Moves
		if len(moves) != 1 || strings.Contains(moves[0].GetDetail(), "unencrypted=accepted") != c.blocked || moves[0].GetLosesEncryption() {
			t.Errorf("once %s is encrypted, the plan is %v", c.encrypted, moves)
		}
	}
}

func TestUnencryptedCopyIsRecorded(t *testing.T) {
	const fromPool = tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL
	const off, inherited = tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF, tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED
	w := copiedWorld(t)
	for i, step := range []struct {
		owner, copy tarnv1.ReplicaEncryption
		want        tarnv1.Unencrypted
	}{{off, off, 0}, {inherited, off, fromPool}, {0, off, fromPool}, {inherited, 0, fromPool}, {inherited, inherited, 0}} {
		w.hosts["a"].adds, w.hosts["b"].adds = &tarnv1.ReplicaReport{Encryption: step.owner}, &tarnv1.ReplicaReport{Encryption: step.copy}
		if w.run(10 * time.Second); w.replicaOn("s", "b").GetUnencrypted() != step.want {
			t.Errorf("after step %d the copy is %v", i, w.replicaOn("s", "b").GetUnencrypted())
		}
	}
}

func TestDrainWaitsForAnEncryptedPool(t *testing.T) {
	w := copiedWorld(t)
	w.encrypt("a")
	w.must(replacement("b", nil))
	if w.run(2 * time.Minute); w.placement("s") != "A b" {
		t.Errorf("beside plain pools the share is on %q", w.placement("s"))
	}
	w.encrypt("c")
	if w.run(10 * time.Minute); w.placement("s") != "A c" {
		t.Errorf("the share is on %q: %q", w.placement("s"), w.drainObstacles("b"))
	}
}

// TestLostHostIsGivenUpOnlyByForce: its replica is replaced either way.
func TestLostHostIsGivenUpOnlyByForce(t *testing.T) {
	for _, atOnce := range []bool{false, true} {
		w := copiedWorld(t)
		w.hosts["b"].cut = true
		w.run(time.Minute)
		if !atOnce {
			w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c"}))
			w.run(time.Minute)
			if w.replicaOn("s", "b") == nil || len(w.drainObstacles("b")) != 1 {
				t.Errorf("without force the obstacles are %q", w.drainObstacles("b"))
			}
		}
		w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c", Force: true}))
		w.run(time.Minute)
		if left := w.replicaOn("s", "b"); left != nil || w.stateOn("c") != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
			t.Errorf("the lost host has %v, and the target's replica is %v", left, w.stateOn("c"))
		}
	}
}

// TestDrainWithTargetKeepsTheLongerHistory, also if the target has the active replica.
func TestDrainWithTargetKeepsTheLongerHistory(t *testing.T) {
	w := copiedWorld(t)
	w.giveOldStates(map[string]uint64{"a": 30, "b": 42})
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: w.replicaOn("s", "b").GetId(), Keep: "1825d:30d"}}})
	w.run(time.Minute)
	w.must(replacement("b", &tarnv1.DrainTarget{HostId: "a", Force: true}))
	w.run(time.Minute)
	if left := w.drainObstacles("b"); len(left) != 1 || !strings.Contains(left[0], "has 12 more states") {
		t.Errorf("the obstacles are %q", left)
	}
}

// TestForceEndsWhenTheHostIsBack: its next outage must not cost the history that only it has.
func TestForceEndsWhenTheHostIsBack(t *testing.T) {
	w := copiedWorld(t)
	w.giveOldStates(map[string]uint64{"a": 30, "b": 42})
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: w.replicaOn("s", "b").GetId(), Keep: "1825d:30d"}}})
	w.hosts["b"].cut, w.hosts["c"].cut = true, true
	w.run(time.Minute)
	w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c", Force: true}))
	for _, cut := range []string{"c", "", "b"} {
		w.hosts["b"].cut, w.hosts["c"].cut = cut == "b", cut == "c"
		w.run(time.Minute)
	}
	if left := w.drainObstacles("b"); w.replicaOn("s", "b") == nil || w.stateOn("c") != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || len(left) != 1 {
		t.Errorf("the replicas are %v, the obstacles %q", w.fsm.View().ReplicasOfShare("s"), left)
	}
}

func TestDrainOfAWritableShareWithTarget(t *testing.T) {
	for _, c := range []struct {
		target string
		lost   bool
		want   string
	}{{"e", false, "bce"}, {"d", true, "bcd"}, {"e", true, "bce"}} {
		w := newMirrorWorld(t, "a", "b", "c", "d", "e")
		if err := w.grow("b", "c"); err != nil {
			t.Fatal(err)
		}
		w.runWith(2*time.Second, w.write)
		w.calm()
		w.dead["a"] = c.lost
		w.run(time.Minute)
		w.must(replacement("a", &tarnv1.DrainTarget{HostId: c.target, Force: c.lost}))
		w.run(time.Minute)
		if got := hostsOf(w.fsm.View().ReplicasOfShare("s")); got != c.want {
			t.Errorf("%+v: replicas are on %q", c, got)
		}
	}

	w := three(t) // its target has a replica already
	w.must(replacement("a", &tarnv1.DrainTarget{HostId: "b"}))
	w.runWith(3*time.Second, w.write)
	if got := hostsOf(w.calm()); got != "bcd" {
		t.Errorf("replicas are on %q", got)
	}
}
