package reconcile

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

func (w *world) foresee(host string) Forecast {
	return Foresee(w.policy, w.fsm.View(), w.soft.Snapshot(w.now, w.leases), w.replicaOn("s", host))
}

// TestForecastComesTrue: what is said before a forced promotion is what its report says, and
// the replica is active in the time that was foretold.
func TestForecastComesTrue(t *testing.T) {
	w := two(t)
	w.hosts["b"].cut = true
	w.addSnapshot("s", "only-there")
	w.run(2 * time.Second)
	w.hosts["b"].cut = false
	w.hosts["b"].alone = true
	w.run(3 * time.Second)
	w.hosts["a"].cut = true
	w.run(8 * time.Second)
	f := w.foresee("b")
	if f.Host.GetName() != "a" || !f.Silent || f.SilentFor != 8*time.Second || f.Missing != 0 || f.Obstacle != "" {
		t.Fatalf("the forecast is %+v", f)
	}
	if want := w.policy.LeaseWait - 8*time.Second + takeoverOverhead; f.TakeoverIn != want {
		t.Errorf("it takes over in %s, want %s", f.TakeoverIn, want)
	}
	if age := f.BeforeSilence(); age < 5*time.Second || age > 5*time.Second+w.soft.Snapshot(w.now, w.leases).ReportInterval {
		t.Errorf("it was %s behind when the host fell silent, want 5s and the age of a report", age)
	}
	began := w.now
	if r := w.promote("s", "b", "op", tarnv1.PromotionMode_PROMOTION_MODE_FORCED, 0); r.Err != nil {
		t.Fatal(r.Err)
	}
	for w.fencing().GetOwnerReplicaId() != "s-b" && w.now.Sub(began) < time.Minute {
		w.run(tick)
		w.soft.Began("op", w.fencing().GetStartedAt().AsTime(), began)
	}
	if took := w.now.Sub(began); took > f.TakeoverIn {
		t.Errorf("it took over after %s, foretold were %s", took, f.TakeoverIn)
	}
	if said := w.fencing().GetLoss(); !proto.Equal(said, f.Loss) {
		t.Errorf("foretold was %v\nreported is  %v", f.Loss, said)
	}
}

func TestForecast(t *testing.T) {
	for name, c := range map[string]struct {
		do       func(*world)
		silent   bool
		missing  tarnv1.MissingProof
		obstacle string
		target   string
	}{
		"all is well":          {do: func(*world) {}},
		"one report is late":   {do: func(w *world) { w.hosts["a"].cut = true; w.run(5 * time.Second) }},
		"the host is silent":   {do: func(w *world) { w.hosts["a"].cut = true; w.run(7 * time.Second) }, silent: true},
		"it has come back":     {do: func(w *world) { w.hosts["a"].cut = true; w.run(time.Minute); w.hosts["a"].cut = false; w.run(tick) }},
		"the leader is new":    {do: func(w *world) { w.hosts["a"].cut = true; w.lead(); w.run(7 * time.Second) }},
		"known to be down":     {do: func(w *world) { w.hosts["a"].cut = true; w.run(time.Minute); w.lead(); w.run(tick) }, silent: true},
		"the target is silent": {do: func(w *world) { w.hosts["b"].cut = true; w.run(7 * time.Second) }, obstacle: "host is down"},
		"of the active one":    {do: func(*world) {}, target: "a", obstacle: "the active replica"},
		"no data yet": {do: func(w *world) {
			w.addHost("c", "z3", tarnv1.FenceClass_FENCE_CLASS_HELPER)
			w.hosts["c"].alone = true
			w.addReplica("s", "c")
			w.run(tick)
		}, target: "c", obstacle: "no data"},
		"switched off by command": {do: func(w *world) {
			w.policy.Stonith = []StonithRule{{Hosts: []string{"a"}, Always: true}}
			w.hosts["a"].cut = true
			w.run(7 * time.Second)
		}, silent: true, missing: tarnv1.MissingProof_MISSING_PROOF_STONITH},
	} {
		t.Run(name, func(t *testing.T) {
			w := two(t)
			c.do(w)
			target := c.target
			if target == "" {
				target = "b"
			}
			f := w.foresee(target)
			if f.Silent != c.silent || f.Missing != c.missing || !strings.Contains(f.Obstacle, c.obstacle) || (f.Obstacle == "") != (c.obstacle == "") {
				t.Errorf("the forecast is %+v", f)
			}
		})
	}
}

// TestForecastWithoutFence: the silence of a host that ends no lease proves nothing.
func TestForecastWithoutFence(t *testing.T) {
	w := newWorld(t)
	w.addHost("a", "z1", tarnv1.FenceClass_FENCE_CLASS_NONE)
	w.addHost("b", "z2", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	w.addShare("s", "a", "dr", 10*time.Second)
	w.run(2 * time.Second)
	w.addReplica("s", "b")
	w.run(10 * time.Second)
	w.hosts["a"].cut = true
	w.run(time.Minute)
	if f := w.foresee("b"); !f.Silent || f.Missing != tarnv1.MissingProof_MISSING_PROOF_ATTESTATION {
		t.Errorf("the forecast is %+v", f)
	}
}
