package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// copiedWorld has a share s on host a with a copy on b, and a spare host c.
func copiedWorld(t *testing.T) *world {
	w := newWorld(t)
	for _, name := range []string{"a", "b", "c"} {
		w.addHost(name, "z"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(time.Minute)
	return w
}

// told counts the messages that have a text in them.
func (w *world) told(text string) (n int) {
	for m := range w.fsm.View().Messages() {
		if strings.Contains(m.GetUserMessage(), text) {
			n++
		}
	}
	return n
}

func (w *world) stateOn(host string) tarnv1.ReplicaState {
	return w.replicaOn("s", host).GetReplicaState()
}

func TestCopyWithOtherACLsIsNotInSync(t *testing.T) {
	w := copiedWorld(t)
	w.hosts["b"].adds = &tarnv1.ReplicaReport{DifferingProperties: []string{"acltype"}}
	w.run(15 * time.Second)
	if state := w.stateOn("b"); state != tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC {
		t.Errorf("it is %v", state)
	}
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.run(15 * time.Minute)
	if w.stateOn("a") != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || w.told("the target to get the share's acltype") != 1 {
		t.Errorf("after a planned promotion the former owner is %v", w.stateOn("a"))
	}
	w.hosts["b"].adds = nil
	w.run(15 * time.Second)
	if state := w.stateOn("b"); state != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
		t.Errorf("with the share's properties it is %v", state)
	}
}

func TestPlannedPromotionEndsAtARollback(t *testing.T) {
	w := copiedWorld(t)
	w.hosts["b"].failing = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Retrying: true}
	w.run(15 * time.Second)
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	w.run(15 * time.Second)
	if w.stateOn("a") != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || w.told("--force --reason") != 1 {
		t.Errorf("the former owner is %v", w.stateOn("a"))
	}
}

func TestEarlyPruningIsToldOnce(t *testing.T) {
	w := copiedWorld(t)
	for i := range 2 {
		at := timestamppb.New(w.now)
		w.hosts["a"].adds = &tarnv1.ReplicaReport{EarlyPruning: &tarnv1.EarlyPruning{At: at, Recent: 9, Copied: 2, Oldest: at, Newest: at}}
		w.run(2 * time.Minute)
		if n := w.told("9 that no policy kept; 2 of the history, which a copy still has"); n != i+1 {
			t.Errorf("%d messages after %d times", n, i+1)
		}
	}
}

func TestDrainKeepsTheOnlyLongHistory(t *testing.T) {
	w := copiedWorld(t)
	w.giveOldStates(map[string]uint64{"a": 2, "b": 42})
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetReplicaKeep{SetReplicaKeep: &raftv1.SetReplicaKeep{Id: w.replicaOn("s", "b").GetId(), Keep: "1825d:30d"}}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "b", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	w.run(5 * time.Minute)
	w.lead() // the new leader has heard nothing yet
	w.hosts["b"].cut = true
	w.run(5 * time.Second)
	w.hosts["b"].cut = false
	w.run(time.Minute)
	blockers := DrainBlockers(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), "b")
	if w.replicaOn("s", "c").GetKeep() != "1825d:30d" || w.replicaOn("s", "b") == nil || len(blockers) != 1 || !strings.Contains(blockers[0], "has 40 more states") {
		t.Errorf("its successor is %v; the drain waits for %q", w.replicaOn("s", "c"), blockers)
	}
	w.giveOldStates(map[string]uint64{"c": 42})
	w.run(time.Minute)
	if left := w.replicaOn("s", "b"); left != nil {
		t.Errorf("its successor has as many states, and it is still %v", left)
	}
}
