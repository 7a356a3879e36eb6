package reconcile

import (
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestSecondaryKeepsItsLocationBetweenExports(t *testing.T) {
	w := newWorld(t)
	w.addHost("a", "z1", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.addHost("b", "z2", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(10 * time.Second)
	id := w.replicaOn("s", "b").GetExportLocations()[0].GetId()
	for _, w.hosts["b"].unexported = range []bool{true, false} {
		w.run(2 * time.Second)
	}
	if at := w.replicaOn("s", "b").GetExportLocations(); len(at) != 1 || at[0].GetId() != id {
		t.Errorf("locations are %v, want the id %s", at, id)
	}
}
