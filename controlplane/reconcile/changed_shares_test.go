package reconcile

import (
	"fmt"
	"maps"
	"testing"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestNewsNameWhatHasChanged(t *testing.T) {
	w := newWorld(t)
	var last lastRound
	expect := func(after string, want map[string]bool) {
		t.Helper()
		view := w.fsm.View()
		got := last.news(view, w.soft.TakeNews())
		if !maps.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("after %s: %#v, want %#v", after, got, want)
		}
		last.note(&round{view: view, news: got})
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

// TestNewsHaveTheNextOfADrain: shares that wait for their turn need no round over all.
func TestNewsHaveTheNextOfADrain(t *testing.T) {
	const shares = PreparesAtOnce + 2
	w := newWorld(t)
	for _, name := range []string{"a", "b"} {
		w.addHost(name, "z-"+name, tarnv1.FenceClass_FENCE_CLASS_HELPER)
	}
	for i := range shares {
		w.addShare(fmt.Sprint("s", i), "a", "readable", time.Hour)
	}
	w.run(time.Minute)
	w.must(&raftv1.Command{Verb: &raftv1.Command_SetHostAdminState{SetHostAdminState: &raftv1.SetHostAdminState{
		Id: "a", AdminState: tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING,
	}}})
	var last lastRound
	look := func() {
		view := w.fsm.View()
		r := &round{policy: w.policy, view: view, obs: w.soft.Snapshot(w.now, w.leases), now: w.now, ids: w.id, news: last.news(view, nil)}
		for _, cmd := range r.step() {
			w.apply(cmd)
		}
		last.note(r)
		if prepared := len((&round{view: w.fsm.View()}).promotingShares()); prepared > PreparesAtOnce+stopsAtOnce {
			t.Fatalf("%d promotions run at the same time", prepared)
		}
		w.now = w.now.Add(tick)
		for _, name := range w.order {
			w.hosts[name].act()
		}
	}
	for i := 0; i < 200 && len(last.queued["a"]) == 0; i++ {
		last = lastRound{}
		look()
	}
	if queued := len(last.queued["a"]); queued != shares-PreparesAtOnce {
		t.Fatalf("%d shares wait for their turn", queued)
	}
	for range 200 {
		look()
	}
	for share := range w.fsm.View().Shares() {
		if owner, _ := w.fsm.View().Replica(share.GetFencing().GetOwnerReplicaId()); owner.GetHostId() == "a" {
			t.Errorf("share %s has not moved", share.GetId())
		}
	}
}
