package rights

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

type pledgingCopy struct {
	as   *tarnv1.Assignment
	seen *tarnv1.ReplicaReport
	*pledger
}

func (c *pledgingCopy) Assignment(string) *tarnv1.Assignment { return c.as }
func (c *pledgingCopy) Report(string) *tarnv1.ReplicaReport  { return c.seen }

func (c *pledgingCopy) asked() bool {
	return c.pledge("h", "m", stream.Question{Owner: "owner", Copy: "copy", Epoch: 2, Wait: time.Minute, Served: true})
}

func newPledgingCopy() *pledgingCopy {
	c := &pledgingCopy{
		as: &tarnv1.Assignment{
			ReplicaId: "copy", Role: tarnv1.Role_ROLE_SECONDARY, Epoch: 2, Source: &tarnv1.Source{HostId: "h", ReplicaId: "owner"},
			Pledge: &tarnv1.PledgeOrder{OwnerMachine: "m", Wait: durationpb.New(time.Minute)},
		},
		seen: &tarnv1.ReplicaReport{ObservedRole: tarnv1.Role_ROLE_SECONDARY, ObservedEpoch: 2, HeadGuid: 7},
	}
	c.pledger = &pledger{replicas: c, admission: func() Admission { return Unheard }, started: time.Now(), last: map[string]pledge{}}
	return c
}

func TestOnlyAFollowerPledges(t *testing.T) {
	for name, change := range map[string]func(*pledgingCopy){
		"":                func(*pledgingCopy) {},
		"unknown":         func(c *pledgingCopy) { c.as = nil },
		"not inspected":   func(c *pledgingCopy) { c.seen = nil },
		"no dataset":      func(c *pledgingCopy) { c.seen.HeadGuid = 0 },
		"told to seal":    func(c *pledgingCopy) { c.as.Role = tarnv1.Role_ROLE_FENCED },
		"sealed dataset":  func(c *pledgingCopy) { c.seen.ObservedRole = tarnv1.Role_ROLE_FENCED },
		"later dataset":   func(c *pledgingCopy) { c.seen.ObservedEpoch++ },
		"later epoch":     func(c *pledgingCopy) { c.as.Epoch++ },
		"another host":    func(c *pledgingCopy) { c.as.Source.HostId = "x" },
		"another owner":   func(c *pledgingCopy) { c.as.Source.ReplicaId = "x" },
		"another machine": func(c *pledgingCopy) { c.as.Pledge.OwnerMachine = "x" },
		"shorter wait":    func(c *pledgingCopy) { c.as.Pledge.Wait.Seconds-- },
		"rejected":        func(c *pledgingCopy) { c.admission = func() Admission { return Refused } },
	} {
		c := newPledgingCopy()
		if change(c); c.asked() != (name == "") {
			t.Errorf("%q: wrong answer", name)
		}
	}
}

func TestSealWaitsForThePledgeAndTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, pledges := range []bool{false, true} {
			c := newPledgingCopy()
			if pledges {
				<-time.After(time.Hour)
				c.asked()
			}
			c.as.Role, c.as.Seal, c.seen.SealAck = tarnv1.Role_ROLE_FENCED, true, &tarnv1.DemoteAck{}
			<-time.After(59 * time.Second)
			early := c.describe(c.as, c.seen)
			<-time.After(time.Second)
			if late := c.describe(c.as, c.seen); early.GetEnded() || early.GetOwnerServes() != pledges || !late.GetEnded() || late.GetOwnerServes() {
				t.Errorf("pledges %v: %v, then %v", pledges, early, late)
			}
		}
	})
}

func TestCopyRepeatsWhetherItsOwnerServes(t *testing.T) {
	for _, served := range []bool{true, false} {
		c := newPledgingCopy()
		c.pledge("h", "m", stream.Question{Owner: "owner", Copy: "copy", Epoch: 2, Wait: time.Minute, Served: served})
		if said := c.describe(c.as, c.seen); !said.GetRuns() || said.GetOwnerServes() != served {
			t.Errorf("of an owner that serves (%t) it says %v", served, said)
		}
	}
}

func TestWhichReplicaHasDataAfterAPledge(t *testing.T) {
	for name, c := range map[string]struct {
		said *tarnv1.ReplicaReport
		want bool
	}{
		"an owner":           {&tarnv1.ReplicaReport{Writable: true}, true},
		"a newer copy":       {&tarnv1.ReplicaReport{Lag: durationpb.New(time.Second)}, true},
		"an older one":       {&tarnv1.ReplicaReport{Lag: durationpb.New(24 * time.Hour)}, false},
		"one of unknown age": {&tarnv1.ReplicaReport{}, false},
	} {
		if hasDataAfter(c.said, time.Now().Add(-time.Hour)) != c.want {
			t.Errorf("%s: %t", name, !c.want)
		}
	}
}

func TestPledgesEndOnlyWithTheSeal(t *testing.T) {
	for name, change := range map[string]func(*pledgingCopy){
		"":                  func(*pledgingCopy) {},
		"not sealed yet":    func(c *pledgingCopy) { c.seen.SealAck = nil },
		"a copy again":      func(c *pledgingCopy) { c.as.Role, c.as.Seal = tarnv1.Role_ROLE_SECONDARY, false },
		"a longer one runs": func(c *pledgingCopy) { c.last["copy"] = pledge{at: c.started, until: time.Now().Add(time.Hour)} },
	} {
		c := newPledgingCopy()
		c.as.Role, c.as.Seal, c.seen.SealAck, c.started = tarnv1.Role_ROLE_FENCED, true, &tarnv1.DemoteAck{}, time.Now().Add(-time.Hour)
		if change(c); c.describe(c.as, c.seen).GetEnded() != (name == "") {
			t.Errorf("%q: wrong report", name)
		}
	}
}

func TestAgeOfAPledgeInTheReport(t *testing.T) {
	for name, c := range map[string]struct {
		served    bool
		age, want time.Duration
	}{
		"a fresh one to an owner that serves": {true, time.Second, 0},
		"an older one":                        {true, 30 * time.Second, 30 * time.Second},
		"a fresh one to an owner that fails":  {false, time.Second, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPledgingCopy()
			p.last["copy"] = pledge{time.Now().Add(-c.age), time.Now().Add(time.Second), c.served}
			if got := p.describe(p.as, p.seen).GetAgo(); got == nil || got.AsDuration() != c.want {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}

func TestPromotedCopyReportsNoPledge(t *testing.T) {
	c := newPledgingCopy()
	c.asked()
	c.as.Role = tarnv1.Role_ROLE_ACTIVE
	if said := c.describe(c.as, c.seen); said.GetRuns() || said.GetAgo() != nil {
		t.Error(said)
	}
}

func TestWhichOwnerSaysThatItServes(t *testing.T) {
	fails := func(h *oneReplica) { h.report = &tarnv1.ReplicaReport{Error: &tarnv1.ReplicaError{}} }
	checkAnswers(t, func(l *Holder, _ *oneReplica) bool {
		l.carriers.find = frontIsUnplugged // the first question does not wait for it
		return l.serves("r")
	}, []verdict{
		{"one whose worker restarts", nil, true},
		{"without a lease", with(leaseHasEnded), false},
		{"with an error", with(fails), false},
		{"writable in spite of it", with(fails, func(h *oneReplica) { h.report.Writable = true }), true},
	})
}

func TestOnlyAnOwnerWithANewListAsksAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		role    tarnv1.Role
		version string
		asks    bool
	}{
		"an owner with a new list": {tarnv1.Role_ROLE_ACTIVE, "2", true},
		"with the same list":       {tarnv1.Role_ROLE_ACTIVE, "1", false},
		"a copy with a new list":   {tarnv1.Role_ROLE_SECONDARY, "2", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newDiskHost(t)
			h.all[0].Pledge = &tarnv1.PledgeOrder{Version: "1"}
			h.l.Follow(h.all)
			runInBubble(t, h.l.keeper.Run)
			before := h.renewals.Load()
			h.l.refreshTerms([]*tarnv1.Assignment{{ReplicaId: "r", Role: c.role, Pledge: &tarnv1.PledgeOrder{Version: c.version}}})
			synctest.Wait()
			if asks := h.renewals.Load() > before; asks != c.asks {
				t.Errorf("%s: it asks: %t", name, asks)
			}
		})
	}
}
