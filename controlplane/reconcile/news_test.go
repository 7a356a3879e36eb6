package reconcile

import (
	"maps"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestNewsNameWhatHasChanged(t *testing.T) {
	w := newWorld(t)
	var last lastRound
	expect := func(after string, want map[string]bool) {
		t.Helper()
		view, observed := w.fsm.View(), w.soft.Snapshot(w.now, w.leases)
		if got := last.news(view, observed); !maps.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("after %s: %#v, want %#v", after, got, want)
		}
		last = lastRound{view.Index(), observed}
	}
	w.addHost("a", "z1", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.addShare("s", "a", "readable", 10*time.Second)
	expect("no round", nil)
	expect("nothing", map[string]bool{})
	w.addHost("b", "z2", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	expect("a new host", nil)
	w.addShare("t", "b", "readable", 10*time.Second)
	expect("a new share", map[string]bool{"t": true})
	w.hosts["a"].act()
	expect("a report", map[string]bool{"s": true})
}
