package lease

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// pledgedGroup is a Grants with a group's share and a member, on a clock that the test moves.
type pledgedGroup struct {
	*Grants
	now time.Duration
}

func newPledgedGroup() *pledgedGroup {
	g := &pledgedGroup{Grants: NewGrants(4 * time.Second)}
	g.Want([]Share{{ReplicaID: "root", Epoch: 1}, {ReplicaID: "member", Epoch: 1}})
	g.pass(1)
	g.grant("v1", "b", "c")
	return g
}

func (g *pledgedGroup) pass(seconds int) {
	for range seconds {
		g.now += time.Second
		g.Look(g.now)
	}
}

func (g *pledgedGroup) grant(version string, copies ...string) {
	terms := &tarnv1.PledgeTerms{Version: version, ReplicaId: "root"}
	for _, c := range copies {
		terms.Copies = append(terms.Copies, &tarnv1.Source{ReplicaId: c, HostId: c})
	}
	asked, answer := g.Ask(0, g.now), &tarnv1.RenewLeaseResponse{Duration: durationpb.New(10 * time.Second)}
	for id := range asked.Shares {
		answer.Granted = append(answer.Granted, &tarnv1.LeaseShare{ReplicaId: id, Epoch: 1, Terms: terms})
	}
	granted, until, _ := asked.Judge(answer)
	g.Take(granted, asked, until)
	g.Stand(answer, asked)
}

// ask gets the pledges of a host, after some seconds.
func (g *pledgedGroup) ask(host string, seconds int) {
	sent, questions := g.now, g.Questions(g.now)[host]
	g.pass(seconds)
	for _, q := range questions {
		g.Pledged(q, sent)
	}
	g.Extend(g.Extensions(g.now))
}

func TestPledgesExtendALease(t *testing.T) {
	both := func(g *pledgedGroup) { g.ask("b", 0); g.ask("c", 0) }
	for name, c := range map[string]struct {
		story func(*pledgedGroup)
		held  int
	}{
		"all copies revive it":      {both, 2},
		"one copy is not enough":    {func(g *pledgedGroup) { g.ask("b", 0) }, 0},
		"the oldest pledge counts":  {func(g *pledgedGroup) { g.ask("b", 0); g.pass(5); g.ask("c", 0); g.pass(1) }, 0},
		"it counts from the ticket": {func(g *pledgedGroup) { g.ask("b", 6); g.ask("c", 0) }, 0},
		"a pause voids it":          {func(g *pledgedGroup) { both(g); g.now += 4 * time.Second; g.pass(1); g.ask("b", 0) }, 0},
		"a new copy is asked":       {func(g *pledgedGroup) { g.grant("v2", "b", "c", "d"); g.pass(20); both(g) }, 0},
		"a withdrawn list":          {func(g *pledgedGroup) { g.grant("v2"); g.pass(20); both(g) }, 0},
		"a revoked group": {func(g *pledgedGroup) {
			g.Revoke([]*tarnv1.LeaseShare{{ReplicaId: "root"}}, g.Ask(0, g.now))
			both(g)
		}, 0},
	} {
		g := newPledgedGroup()
		g.pass(20)
		if c.story(g); len(g.held(g.now)) != c.held {
			t.Errorf("%s: it holds %v", name, g.held(g.now))
		}
	}
}

func TestListIsInUseUntilItsLeaseEnds(t *testing.T) {
	g := newPledgedGroup()
	if asked := g.Questions(g.now); len(asked) > 0 {
		t.Errorf("with a fresh grant it asks %v", asked)
	}
	g.pass(3)
	g.ask("b", 0)
	g.ask("c", 0)
	g.grant("v2", "d")
	for second := range 12 {
		if used := g.Lists(g.now)[List{"root", "v1"}]; used != (second < 10) {
			t.Errorf("after %d s the old list is in use: %v", second, used)
		}
		g.pass(1)
	}
}
