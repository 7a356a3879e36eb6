package lease

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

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

func TestDeadlineIsTheEarliestEnd(t *testing.T) {
	h := NewGrants(0)
	for i := range time.Duration(100) { // a map has no order
		h.byReplica[i.String()] = grant{until: time.Minute + i}
	}
	for range 10 {
		if at, _ := h.deadline(0); at != time.Minute {
			t.Fatalf("it is %s", at)
		}
	}
}

func TestRightIsALeaseOrStands(t *testing.T) {
	k := &Keeper{grants: NewGrants(0)}
	k.grants.byReplica = map[string]grant{"leased": {sent: 2, until: 9}, "standing": {standing: true}, "voided": {until: 9}}
	k.grants.fresh = 1
	for id, want := range map[string]bool{"leased": true, "standing": true, "voided": false, "unknown": false} {
		if _, has := k.Right(id); has != want {
			t.Errorf("%s: %t", id, has)
		}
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

func TestRepeatedGrantCountsOnce(t *testing.T) {
	asked, grant := Asked{Shares: map[string]Share{"r": {ReplicaID: "r"}}}, &tarnv1.LeaseShare{ReplicaId: "r"}
	if granted, _, _ := asked.Judge(&tarnv1.RenewLeaseResponse{Granted: []*tarnv1.LeaseShare{grant, grant}}); len(granted) != 1 {
		t.Errorf("it gives %v", granted)
	}
}

func TestOnlyTheGrantThatWasTakenCanStand(t *testing.T) {
	for name, c := range map[string]struct {
		replica  string
		epoch    uint64
		earlier  time.Duration
		standing int
	}{
		"the one that was taken": {"root", 1, 0, 1},
		"of another epoch":       {"root", 2, 0, 0},
		"of an earlier request":  {"root", 1, time.Second, 0},
		"of another replica":     {"other", 0, time.Second, 0},
	} {
		g := newPledgedGroup()
		answer := &tarnv1.RenewLeaseResponse{Granted: []*tarnv1.LeaseShare{{ReplicaId: c.replica, Epoch: c.epoch, Standing: true}}}
		if got := g.Stand(answer, Asked{Sent: g.now - c.earlier}); len(got) != c.standing {
			t.Errorf("%s: %d rights stand", name, len(got))
		}
	}
}

func TestDeadmanMayBeAConnection(t *testing.T) {
	if _, err := NewDeadman(DeadmanConfig{Connect: func() (wire.Process, net.Conn) { return nil, nil }}); err != nil {
		t.Error(err)
	}
}

func TestOnlyALongGapBetweenLooksIsAPause(t *testing.T) {
	h := NewGrants(margin)
	for _, look := range []struct{ now, pause time.Duration }{{time.Hour, 0}, {time.Hour + margin, 0}, {2*time.Hour + margin, time.Hour}} {
		if got := h.Look(look.now); got != look.pause {
			t.Errorf("at %s: a pause of %s, want %s", look.now, got, look.pause)
		}
	}
}

// scriptedLeader grants all but the share named denied, and forgets its revision when it is asked in short.
type scriptedLeader struct {
	denied      string
	anotherLife bool
}

func (l scriptedLeader) RenewLease(_ context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	granted := slices.DeleteFunc(slices.Clone(req.GetShares()), func(s *tarnv1.LeaseShare) bool { return s.GetReplicaId() == l.denied })
	return &tarnv1.RenewLeaseResponse{
		Nonce: req.GetNonce(), Duration: durationpb.New(span), Granted: granted, Revision: []byte("r"), AnotherLife: l.anotherLife,
	}, nil
}

func TestResultsOfTwoRenewals(t *testing.T) {
	both := []Share{share("a", 1), share("b", 1)}
	for name, c := range map[string]struct {
		leader scriptedLeader
		wanted []Share
		want   string
	}{
		"a short one is repeated in full": {scriptedLeader{}, both, "renewed renewed"},
		"one share is denied":             {scriptedLeader{denied: "b"}, both, "partial partial"},
		"another life":                    {scriptedLeader{anotherLife: true}, both, "another_life"},
		"before the first assignments":    {scriptedLeader{anotherLife: true}, nil, ""},
		"no share":                        {scriptedLeader{}, []Share{}, ""},
	} {
		var results []string
		k, err := NewKeeper(Config{
			HostID: "h", SessionID: "s", Renewer: c.leader, Every: every, Margin: margin, AnotherLife: func() {},
			Renewed: func(result string) { results = append(results, result) },
		})
		if err != nil {
			t.Fatal(err)
		}
		if c.wanted != nil {
			k.Want(c.wanted)
		}
		err = errors.Join(k.renew(t.Context(), true), k.renew(t.Context(), true))
		if got := strings.Join(results, " "); got != c.want || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}
