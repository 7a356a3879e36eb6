package reconcile

import (
	"errors"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestWantedReplicasAreMadeKeptAndDeleted(t *testing.T) {
	w := newWorld(t)
	for _, host := range [][2]string{{"a", "z1"}, {"a2", "z1"}, {"b", "z2"}} {
		w.addHost(host[0], host[1], tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	w.specs = map[string]string{"tarn:replicas": "3"}
	w.addShare("s", "a", "readable", 10*time.Second)
	has := func(want int, lack error) {
		t.Helper()
		w.run(time.Minute)
		w.settles()
		share, _ := w.fsm.View().Share("s")
		got, why := len(w.fsm.View().ReplicasOfShare("s")), Shortfalls(w.fsm.View(), w.soft.Snapshot(w.now, w.leases))(share)
		if got != want || !errors.Is(why, lack) || w.replicaOn("s", "a2") != nil {
			t.Fatalf("%d replicas (%v), want %d (%v), each in its own zone", got, why, want, lack)
		}
	}
	has(2, errNoZone)
	w.addHost("c", "z3", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	has(3, nil)
	w.must(deleteOf(w.replicaOn("s", "c")))
	has(3, nil)

	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	has(3, nil)
	if share, _ := w.fsm.View().Share("s"); w.ownerOf("s") != "b" || share.GetHomeZone() != "z1" {
		t.Errorf("the owner is %s, and the home zone %q", w.ownerOf("s"), share.GetHomeZone())
	}
	w.must(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: "s"}}})
	w.run(time.Minute)
	if _, there := w.fsm.View().Share("s"); there || len(w.hosts["a"].data)+len(w.hosts["b"].data)+len(w.hosts["c"].data) > 0 {
		t.Error("the share or a replica is left")
	}
}
