package reconcile

import (
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestSlowGroupMovesWhileAnyMemberAdvances(t *testing.T) {
	for _, slow := range []string{"a", "b"} {
		for pace, want := range map[time.Duration]string{50 * time.Second: "b", 70 * time.Second: "a"} {
			w := groupWorld(t, "x", "y", "z")
			members, lagging := w.fsm.View().MembersOf(w.group()), map[string]bool{}
			for _, m := range members {
				lagging[m.GetId()] = true
			}
			w.hosts[slow].lagging = lagging
			w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
			for _, m := range members {
				w.run(pace)
				delete(lagging, m.GetId())
			}
			if w.run(10 * time.Second); w.ownerHost(w.group()) != want {
				t.Errorf("%s takes %s for each member: the group is on %s", slow, pace, w.ownerHost(w.group()))
			}
		}
	}
}

func TestPromotionWaitsForTheTargetsCheck(t *testing.T) {
	w := groupWorld(t, "x")
	w.hosts["b"].checksNothing = true
	w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_PLANNED, 0)
	for _, c := range []struct{ checked, owner string }{{"", "a"}, {"earlier", "a"}, {"op", "b"}} {
		w.hosts["b"].adds = &tarnv1.ReplicaReport{CheckedOpId: c.checked}
		if w.run(10 * time.Second); w.ownerHost(w.group()) != c.owner {
			t.Errorf("after the check of %q the group is on %s", c.checked, w.ownerHost(w.group()))
		}
	}
}
