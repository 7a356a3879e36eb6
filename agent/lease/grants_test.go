package lease

import (
	"testing"
	"time"

	"tarn/agent/deadman/wire"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestGrantForAnotherShareDoesNotCount(t *testing.T) {
	asked := Asked{Shares: map[string]Share{"r": {ShareID: "s", ReplicaID: "r", Epoch: 1}}}
	for id, want := range map[string]int{"s": 1, "other": 0} {
		answer := &tarnv1.RenewLeaseResponse{Granted: []*tarnv1.LeaseShare{{ShareId: id, ReplicaId: "r", Epoch: 1}}}
		if granted, _, err := asked.Judge(answer); err != nil || len(granted) != want {
			t.Errorf("a grant for %s gives %v, %v", id, granted, err)
		}
	}
}

func TestEndedLeaseHasNoDeadline(t *testing.T) {
	g := newPledgedGroup()
	if _, found := g.deadline(g.now); !found {
		t.Error("a lease without a deadline")
	}
	g.pass(20)
	if at, found := g.deadline(g.now); found {
		t.Errorf("at %s, the deadline is %s", g.now, at)
	}
}

func TestPledgesDoNotExtendAReleasedLease(t *testing.T) {
	g := newPledgedGroup()
	g.pass(20)
	for _, questions := range g.Questions(g.now) {
		for _, q := range questions {
			g.Pledged(q, g.now)
		}
	}
	if len(g.Extensions(g.now)) == 0 {
		t.Fatal("the pledges allow no extension")
	}
	if g.Release(); len(g.Extensions(g.now)) > 0 {
		t.Error("a released lease is extended")
	}
}

func TestTargetIsOverdueFromItsDeadlineOn(t *testing.T) {
	for now, want := range map[time.Duration]bool{time.Second - 1: false, time.Second: true} {
		d := &Deadman{
			config: DeadmanConfig{Clock: func() time.Duration { return now }},
			armed:  map[wire.Target]time.Duration{share("a", 1).Target: time.Second},
		}
		if d.Overdue() != want {
			t.Errorf("at %s it is overdue: %t", now, !want)
		}
	}
}

func TestDeadmanWithoutACommandIsRefused(t *testing.T) {
	if _, err := NewDeadman(DeadmanConfig{}); err == nil {
		t.Error("no error")
	}
}
