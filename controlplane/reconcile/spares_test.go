package reconcile

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestSpareThatIsAheadOfARollbackStays(t *testing.T) {
	w := spareWorld(t)
	w.after(3*time.Minute, "A b c+")
	w.hosts["b"].cut = false
	w.hosts["c"].adds = &tarnv1.ReplicaReport{Error: &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Retrying: true}}
	w.after(4*time.Minute, "A b c+")
	w.hosts["c"].adds = nil
	w.after(time.Minute, "A b")
}

func TestSpareIsTheHeirWithoutWantedReplicas(t *testing.T) {
	for _, returns := range []bool{false, true} {
		w := spareWorld(t)
		w.after(3*time.Minute, "A b c+")
		s, _ := w.fsm.View().Share("s")
		without := proto.CloneOf(s)
		delete(without.ExtraSpecs, "tarn:replicas")
		delete(without.ExtraSpecs, "tarn:repair_after")
		w.must(&raftv1.Command{Verb: &raftv1.Command_SetShareSpecs{SetShareSpecs: &raftv1.SetShareSpecs{Id: "s", ExpectedRevision: s.GetRevision(), Promise: without}}})
		w.hosts["b"].cut = !returns
		w.must(replacement("b", &tarnv1.DrainTarget{HostId: "c", Force: !returns}))
		w.after(32*time.Minute, "A c")
	}
}

func TestDrainOfASpareThatIsNotNeeded(t *testing.T) {
	for _, active := range []bool{true, false} {
		w := zoneWorld(t, "a b c d")
		w.addKept("s", "a", 2)
		w.after(2*time.Minute, "A b")
		w.hosts["b"].cut = true
		w.after(3*time.Minute, "A b c+")
		if active {
			w.promote("s", "c", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
			w.run(time.Minute)
		}
		w.hosts["b"].cut, w.hosts["c"].cut, w.hosts["d"].alone = false, !active, true
		w.run(6 * time.Minute)
		made := w.creations()
		w.must(replacement("c", &tarnv1.DrainTarget{HostId: "d", Force: !active}))
		if w.after(2*time.Minute, "A b"); w.creations() != made {
			t.Errorf("active %t: %d copies were made", active, w.creations()-made)
		}
	}
}

func TestTheSpareOfTheHostThatReturnsGoes(t *testing.T) {
	for back, want := range map[string]string{"b": "A b c c2+", "c": "A b b2+ c"} {
		w := zoneWorld(t, "a b c")
		w.addKept("s", "a", 3)
		w.after(2*time.Minute, "A b c")
		for _, name := range []string{"b2", "c2"} {
			w.addHost(name, "z"+name[:1], tarnv1.FenceClass_FENCE_CLASS_HELPER)
		}
		w.run(2 * time.Minute)
		w.hosts["b"].cut, w.hosts["c"].cut = true, true
		w.after(4*time.Minute, "A b b2+ c c2+")
		w.hosts[back].cut = false
		w.after(10*time.Minute, want)
	}
}

func TestDrainGoesOnWithTheSpareOfItsHeir(t *testing.T) {
	w := zoneWorld(t, "a b c d")
	w.addKept("s", "a", 2)
	w.after(2*time.Minute, "A b")
	w.hosts["c"].alone = true
	w.must(replacement("b", nil))
	w.after(5*time.Second, "A b c")
	w.hosts["c"].cut = true
	if w.after(time.Minute, "A b c"); !strings.Contains(fmt.Sprint(w.drainObstacles("b")), "waits for c") {
		t.Errorf("the obstacles are %q", w.drainObstacles("b"))
	}
	w.after(3*time.Minute, "A c d+")
}

func TestPlanForTheCopyOfATree(t *testing.T) {
	for adopted, want := range map[bool]string{false: "A c", true: "A b c"} {
		w := groupWorld(t, "x")
		w.detailed, w.hosts["b"].adopted = true, adopted
		w.run(time.Minute)
		h, _ := w.fsm.View().Host("b")
		h = proto.CloneOf(h)
		h.AdminState = tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
		plan := PreviewDrain(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), h, w.lists()).Moves
		if len(plan) != 1 || plan[0].GetState() == tarnv1.MoveState_MOVE_STATE_BLOCKED != adopted {
			t.Errorf("adopted %t: the plan is %v", adopted, plan)
		}
		w.must(replacement("b", nil))
		w.after(2*time.Minute, want)
	}
}

// An upgraded agent reports its usable space, which may be none where the raw figure was nearly all.
func TestPoolThatTurnsOutFullKeepsItsReplicas(t *testing.T) {
	w := zoneWorld(t, "a b c")
	w.addKept("s", "a", 2)
	w.after(2*time.Minute, "A b")
	w.hosts["a"].full, w.hosts["b"].full = true, true
	w.after(10*time.Minute, "A b")
	w.hosts["b"].cut = true
	w.after(3*time.Minute, "A b c+")
	w.hosts["b"].cut = false
	w.after(5*time.Minute, "A b") // the spare goes, and not the copy on the full pool
}
