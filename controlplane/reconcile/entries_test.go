package reconcile

import (
	"fmt"
	"slices"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestManyTransitionsAreCutIntoEntries(t *testing.T) {
	w := newWorld(t)
	w.addHost("a", "z1", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.must(&raftv1.Command{Verb: &raftv1.Command_PutQuota{PutQuota: &raftv1.PutQuota{Limits: &tarnv1.QuotaLimits{Limits: map[string]int64{
		"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1,
	}}}}})
	for i := range itemsPerEntry + 1 {
		w.addShare(fmt.Sprint("s", i), "a", "readable", 10*time.Second)
	}
	w.hosts["a"].act()
	var sizes []int
	w.audit = func(cmd *raftv1.Command) { sizes = append(sizes, len(cmd.GetTransitions().GetReplicas())) }
	w.leader()
	if len(sizes) < 2 || slices.Max(sizes) > itemsPerEntry {
		t.Errorf("the entries have %v replicas", sizes)
	}
	for r := range w.fsm.View().Replicas() {
		if r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			t.Fatalf("one round has left %v", r)
		}
	}
}
