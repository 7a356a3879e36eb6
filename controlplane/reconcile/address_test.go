package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/observe"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (w *world) setTags(host, tags string) {
	h, _ := w.fsm.View().Host(host)
	h = proto.CloneOf(h)
	h.Capabilities["tarn:address_tags"] = tags
	w.must(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
}

// addressed has the share s with a service address on host a, and replicas on b and c.
func addressed(t *testing.T, specs map[string]string) *world {
	w := newWorld(t)
	for _, name := range []string{"a", "b", "c"} {
		w.addHost(name, "z-"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
		w.setTags(name, "front")
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutAddressPool{PutAddressPool: &tarnv1.AddressPool{Id: "p", Name: "front", Prefix: "10.0.0.0/24"}}})
	specs["tarn:address_pool"] = "front"
	w.specs = specs
	w.addShare("s", "a", "readable", time.Minute)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.addReplica("s", "c")
	w.run(time.Minute)
	return w
}

func TestFailoverPrefersAHostThatTheAddressCanFollowTo(t *testing.T) {
	for lacks, want := range map[string]string{"b": "s-c", "c": "s-b"} {
		w := addressed(t, map[string]string{"tarn:auto_failover": "5m"})
		w.setTags(lacks, "back")
		w.hosts["a"].cut = true
		w.run(7 * time.Second)
		if got := ForeseeHost(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a").Shares[0].Target.GetId(); got != want {
			t.Errorf("host failover takes %q, want %s", got, want)
		}
		if w.run(2 * time.Minute); w.fencing().GetOwnerReplicaId() != want {
			t.Errorf("the automatic failover took %s, want %s", w.fencing().GetOwnerReplicaId(), want)
		}
	}
}

func TestFailoverWaitsForTheReportsOfAllCopies(t *testing.T) {
	for _, waits := range []bool{true, false} {
		w := addressed(t, map[string]string{"tarn:auto_failover": "5m"})
		w.hosts["a"].cut, w.hosts["b"].awaitsTurn = true, waits
		w.lead()
		if w.run(3 * observe.DefaultTTL); (w.fencing().GetOwnerReplicaId() == "s-a") != waits {
			t.Errorf("b waits for its turn: %t; the owner is %s", waits, w.fencing().GetOwnerReplicaId())
		}
		if w.run(time.Minute); w.fencing().GetOwnerReplicaId() == "s-a" {
			t.Error("the failover waits for ever")
		}
	}
}

func TestDrainWaitsForAHostThatTheAddressCanFollowTo(t *testing.T) {
	w := addressed(t, map[string]string{})
	w.addHost("d", "z-a", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	w.run(2 * time.Minute)
	said := strings.Join(DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "a"), "\n")
	if w.replicaOn("s", "d") != nil || !strings.Contains(said, "nowhere to go") {
		t.Errorf("the drain uses a host without the tag, or says: %s", said)
	}
	w.setTags("d", "front")
	if w.run(10 * time.Minute); w.replicaOn("s", "a") != nil {
		t.Error("the drain does not go on")
	}
}
