package reconcile

import (
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func TestResetsStayWhileReplicationGoesOn(t *testing.T) {
	w := pairWorld(t, tarnv1.FenceClass_FENCE_CLASS_HELPER, nil)
	w.must(&raftv1.Command{Verb: &raftv1.Command_ResetReplicaStatus{ResetReplicaStatus: &raftv1.ResetReplicaStatus{Id: "s-b", Status: tarnv1.Status_STATUS_ERROR_DELETING}}})
	w.must(&raftv1.Command{Verb: &raftv1.Command_ResetReplicaState{ResetReplicaState: &raftv1.ResetReplicaState{
		Id: "s-b", ReplicaState: tarnv1.ReplicaState_REPLICA_STATE_ERROR, Hold: durationOf(300 * time.Second),
	}}})
	for _, step := range []struct {
		wait time.Duration
		want tarnv1.ReplicaState
	}{{290 * time.Second, tarnv1.ReplicaState_REPLICA_STATE_ERROR}, {20 * time.Second, tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC}} {
		w.hosts["a"].data["s-a"].dirty = true
		w.run(step.wait)
		r := w.replicaOn("s", "b")
		if raftfsm.ShownState(r) != step.want || raftfsm.ShownStatus(r) != tarnv1.Status_STATUS_ERROR_DELETING {
			t.Errorf("it is shown as %s and %s, want %s", raftfsm.ShownStatus(r), raftfsm.ShownState(r), step.want)
		}
		if w.hosts["b"].data["s-b"].head() != w.hosts["a"].data["s-a"].head() {
			t.Error("the copy has not followed")
		}
	}
}

func TestLagNeverShrinksWithoutATransfer(t *testing.T) {
	w := pairWorld(t, tarnv1.FenceClass_FENCE_CLASS_HELPER, nil)
	w.hosts["b"].cut = true
	var last time.Duration
	for second := range 240 {
		w.hosts["a"].data["s-a"].dirty = true
		if second == 75 || second == 150 {
			w.lead()
		}
		w.run(time.Second)
		lag := w.soft.Following(w.replicaOn("s", "b"), "s-a", w.now).GetLag().AsDuration()
		if lag < last {
			t.Fatalf("after %d s the lag goes from %s to %s", second, last, lag)
		}
		last = lag
	}
	if last < 235*time.Second {
		t.Errorf("after four minutes the lag is %s", last)
	}
}

func TestResetOfANewOwnerDestroysNothing(t *testing.T) {
	w := pairWorld(t, tarnv1.FenceClass_FENCE_CLASS_HELPER, nil)
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	for end := w.now.Add(time.Minute); w.ownerOf("s") != "b" && w.now.Before(end); {
		w.run(tick)
	}
	if got := w.replicaOn("s", "b").GetStatus(); got != tarnv1.Status_STATUS_REPLICATION_CHANGE {
		t.Fatalf("the new owner is %s", got)
	}
	for _, to := range []tarnv1.Status{tarnv1.Status_STATUS_DELETING, tarnv1.Status_STATUS_ERROR_DELETING} {
		if w.command(&raftv1.Command{Verb: &raftv1.Command_ResetReplicaStatus{ResetReplicaStatus: &raftv1.ResetReplicaStatus{Id: "s-b", Status: to}}}) == nil {
			t.Errorf("its host is told %s", to)
		}
	}
}
