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
		got := last.news(view, observed)
		if !maps.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("after %s: %#v, want %#v", after, got, want)
		}
		last = roundOver(view, observed, got)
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

	w.run(time.Second)
	w.addReplica("s", "b")
	w.run(time.Minute)
	if res := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0); res.Err != nil {
		t.Fatal(res.Err)
	}
	last = lastRound{}
	expect("a round over all", nil)
	expect("nothing, during a promotion", map[string]bool{"s": true})
	expect("nothing again", map[string]bool{"s": true})
}
