package controlplane_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane"
	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// restarted waits until a node asks for its restart, and starts it again as its daemon would.
func (p *twoServers) restarted(n *runningNode) *runningNode {
	p.t.Helper()
	p.await("the end of the node", func() bool { return len(n.done) > 0 })
	p.nodes = slices.DeleteFunc(p.nodes, func(other *runningNode) bool { return other == n })
	if err := <-n.done; !errors.Is(err, controlplane.ErrRestart) {
		p.t.Fatal(err)
	}
	return p.startAgain(n)
}

func TestRevocationOutlivesASecondTakeover(t *testing.T) {
	t.Parallel()
	count := 0
	p := &twoServers{harness: newHarness(t, 2, func(cfg *controlplane.Config) {
		count++
		cfg.Name, cfg.Machine = fmt.Sprint("s", count), "first boot"
	})}
	p.raised()
	p.s1, p.s2 = p.nodes[0], p.nodes[1]
	p.await("their names", func() bool { return p.s1.OtherName() == "s2" && p.s2.OtherName() == "s1" })
	host, stolen := apitest.HostRecord(uuid.NewString(), "s1", "az1"), uuid.NewString()
	register := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // the client repeats a call that is unavailable
		defer cancel()
		agent := p.as(identity.Subject{Role: identity.RoleAgent, ID: host.GetId()})
		_, err := agent.Agent.Register(ctx, &tarnv1.RegisterRequest{Host: host})
		return err
	}
	p.await("the agent of s1", func() bool { return register() == nil })

	p.s2.stop(t)
	p.nodes = p.nodes[:1]
	p.op = p.operator()
	p.takeOver(&tarnv1.TakeOverRequest{Off: []string{"s2"}})
	if _, err := p.op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: stolen, Reason: "stolen"}); err != nil {
		t.Fatal(err)
	}
	p.s1.stop(t)
	p.nodes = nil
	p.s2 = p.startAgain(p.s2)
	p.op = p.operator()
	if _, err := p.op.Operator.TakeOver(t.Context(), &tarnv1.TakeOverRequest{Off: []string{"s1"}, IgnoreOpenPort: true}); err != nil {
		t.Fatal(err)
	}
	p.s2 = p.restarted(p.s2)
	p.leader()

	host.SessionId = "after the boot"
	if register() == nil {
		t.Error("the agent of s1 registers before its node has answered")
	}
	p.s1.cfg.Machine = "second boot"
	p.s1 = p.restarted(p.startAgain(p.s1))
	p.await("the agent of s1", func() bool { return register() == nil })
	if !p.s2.View().Revoked(stolen) {
		t.Error("the revocation is undone")
	}
	problem := p.awaitProblem("what s1 decided alone was discarded")
	p.await("s1 to forget the log", func() bool { return len(p.s1.DiscardedIDs()) == 0 })
	id := strings.TrimPrefix(problem.GetCommand(), "tarn message show ")
	if _, err := p.op.Messages.DeleteMessage(t.Context(), &tarnv1.GetRequest{Id: id}); err != nil {
		t.Fatal(err)
	}
	p.await("the end of the problem", func() bool { return len(slices.Collect(p.s2.View().DiscardedLogs())) == 0 })
}
