package reconcile

import (
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// pairWorld has the share s on host a, with a copy on b.
func pairWorld(t *testing.T, class tarnv1.FenceClass, specs map[string]string) *world {
	w := newWorld(t)
	w.addHost("a", "z1", class)
	w.addHost("b", "z2", class)
	w.specs = specs
	w.addShare("s", "a", "readable", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(30 * time.Second)
	return w
}

func (w *world) ownerOf(share string) string {
	s, _ := w.fsm.View().Share(share)
	r, _ := w.fsm.View().Replica(s.GetFencing().GetOwnerReplicaId())
	return r.GetHostId()
}

// The world's check counts the old owner as a writer until its lease has ended.
func TestLostPoolFailsOver(t *testing.T) {
	automatic := map[string]string{"tarn:auto_failover": "5m"}
	for name, c := range map[string]struct {
		class  tarnv1.FenceClass
		specs  map[string]string
		away   time.Duration
		forced bool
		want   string
	}{
		"automatically":                  {tarnv1.FenceClass_FENCE_CLASS_HELPER, automatic, 2 * time.Minute, false, "b"},
		"by force":                       {tarnv1.FenceClass_FENCE_CLASS_HELPER, nil, time.Minute, true, "b"},
		"not if it returns soon":         {tarnv1.FenceClass_FENCE_CLASS_HELPER, automatic, 5 * time.Second, false, "a"},
		"not unasked":                    {tarnv1.FenceClass_FENCE_CLASS_HELPER, nil, 10 * time.Minute, false, "a"},
		"not if nothing enforces leases": {tarnv1.FenceClass_FENCE_CLASS_NONE, automatic, 10 * time.Minute, false, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			w := pairWorld(t, c.class, c.specs)
			w.hosts["a"].health = "SUSPENDED"
			w.run(time.Second)
			if c.forced {
				if r := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0); r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			w.run(c.away)
			if got := w.ownerOf("s"); got != c.want {
				t.Fatalf("the owner is %s, want %s", got, c.want)
			}
			w.hosts["a"].health = "ONLINE"
			w.run(time.Minute)
			if got := w.ownerOf("s"); got != c.want || w.hosts[got].writers("s") != 1 {
				t.Errorf("after the pool's return the owner is %s, with %d writers", got, w.hosts[got].writers("s"))
			}
		})
	}
}
