package controlplane_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"tarn/controlplane"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

// twoServers is a cluster of s1 and s2, in which the node of s2 has stopped.
type twoServers struct {
	*harness
	s1, s2 *runningNode
	op     *client.Client // of s1
}

func newTwoServers(t *testing.T) *twoServers {
	count := 0
	h := newHarness(t, 2, func(cfg *controlplane.Config) {
		count++
		cfg.Name = fmt.Sprint("s", count)
	})
	h.raised()
	p := &twoServers{harness: h, s1: h.nodes[0], s2: h.nodes[1]}
	h.await("the other's name", func() bool { return p.s1.OtherName() == "s2" })
	p.s2.stop(t)
	h.nodes = h.nodes[:1]
	p.op = h.operator()
	return p
}

// takeOver declares s2 off, and starts s1 again as its daemon would.
func (p *twoServers) takeOver(req *tarnv1.TakeOverRequest) {
	p.t.Helper()
	if _, err := p.op.Operator.TakeOver(p.t.Context(), req); err != nil {
		p.t.Fatal(err)
	}
	p.await("the end of the node", func() bool { return len(p.s1.done) > 0 })
	err := <-p.s1.done
	p.nodes = nil
	if !errors.Is(err, controlplane.ErrRestart) {
		p.t.Fatal(err)
	}
	p.s1 = p.startAgain(p.s1)
	p.leader()
}

func (p *twoServers) startAgain(n *runningNode) *runningNode {
	cfg := n.cfg
	cfg.Socket, cfg.AdminSocket = nil, testenv.Listen(p.t)
	return p.start(cfg)
}

// listenAsS2 opens the port of s2, which then accepts connections.
func (p *twoServers) listenAsS2() net.Listener {
	l, err := net.Listen("tcp", p.s2.cfg.Advertise)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = l.Close() })
	return l
}

func (p *twoServers) status() *tarnv1.ClusterStatus {
	status, _ := p.op.Operator.GetStatus(p.t.Context(), &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return status
}

// awaitProblem returns the first problem that has the text.
func (p *twoServers) awaitProblem(text string) (found *tarnv1.Problem) {
	p.t.Helper()
	p.await("a problem with "+text, func() bool {
		for _, found = range p.status().GetProblemDetails() {
			if strings.Contains(found.GetText(), text) {
				return true
			}
		}
		return false
	})
	return found
}

// oldNode answers like a node of the previous command version.
type oldNode struct {
	tarnv1connect.UnimplementedOperatorServiceHandler
	id string
}

func (n oldNode) GetNode(context.Context, *tarnv1.GetNodeRequest) (*tarnv1.ControlNode, error) {
	return &tarnv1.ControlNode{Id: n.id, Name: "s2"}, nil
}

func (n oldNode) Hello(context.Context, *tarnv1.HelloRequest) (*tarnv1.HelloResponse, error) {
	return &tarnv1.HelloResponse{Id: n.id, CommandVersion: raftfsm.CommandVersion - 1}, nil
}

// serveAsS2 lets a node answer in the place of s2.
func (p *twoServers) serveAsS2(node oldNode) *http.Server {
	material, err := identity.LoadMaterial(filepath.Join(p.s2.cfg.DataDir, "pki"))
	if err != nil {
		p.t.Fatal(err)
	}
	_, handler := tarnv1connect.NewOperatorServiceHandler(node)
	server := &http.Server{Handler: handler}
	l := tls.NewListener(p.listenAsS2(), material.JoinServerConfig("h2"))
	go func() { _ = server.Serve(l) }()
	p.t.Cleanup(func() { _ = server.Close() })
	return server
}

func TestServerThatReturnsTooOldWaitsForItsUpgrade(t *testing.T) {
	t.Parallel()
	p := newTwoServers(t)
	p.takeOver(&tarnv1.TakeOverRequest{Off: []string{"s2"}})
	old := p.serveAsS2(oldNode{id: p.s2.ID()})
	if got := p.awaitProblem("is too old"); got.GetKind() != tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE {
		t.Errorf("the problem is %v", got)
	}
	_, err := p.op.Operator.AddRaftServer(t.Context(), &tarnv1.AddRaftServerRequest{Id: p.s2.ID(), Address: p.s2.cfg.Advertise})
	if err == nil || !strings.Contains(err.Error(), "install a newer tarn") {
		t.Errorf("added by an operator: %v", err)
	}
	if members := p.status().GetRaftServers(); len(members) != 1 {
		t.Errorf("the members are %v", members)
	}

	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	p.s2.cfg.Version = "upgraded"
	p.startAgain(p.s2)
	p.await("its vote and its version", func() bool {
		return slices.ContainsFunc(p.status().GetRaftServers(), func(s *tarnv1.RaftServer) bool {
			return s.GetVoter() && s.GetVersion() == "upgraded"
		})
	})
}

// A listener that reads nothing behaves like a server behind a line that drops large packets.
func TestTakeoverRefusesAServerThatAcceptsConnections(t *testing.T) {
	t.Parallel()
	p := newTwoServers(t)
	p.listenAsS2()
	if got := p.awaitProblem("MTU"); strings.Contains(got.GetText()+got.GetCommand(), "tarn takeover") {
		t.Errorf("a takeover is advised: %v", got)
	}
	_, err := p.op.Operator.TakeOver(t.Context(), &tarnv1.TakeOverRequest{Off: []string{"S2"}})
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "MTU") {
		t.Fatalf("the takeover: %v", err)
	}
	p.takeOver(&tarnv1.TakeOverRequest{Off: []string{"s2"}, IgnoreOpenPort: true})
	p.awaitProblem("both may take writes")
}

func TestTakeoverChangesNothingWhileTheOtherAnswers(t *testing.T) {
	t.Parallel()
	p := newTwoServers(t)
	p.startAgain(p.s2)
	p.leader()
	p.await("its answer", func() bool { return p.status().GetNode().GetWaitsFor() == "" })
	node, err := p.op.Operator.TakeOver(t.Context(), &tarnv1.TakeOverRequest{Off: []string{"s2"}})
	if other := node.GetOther(); err != nil || other.GetSilent() || other.GetSaidOffAt() != nil {
		t.Errorf("%v, %v", other, err)
	}
}

func TestTakeoverGoesOnIfAnotherNodeHasTheAddress(t *testing.T) {
	t.Parallel()
	p := newTwoServers(t)
	p.serveAsS2(oldNode{id: "another"})
	p.await("the other node's answer", func() bool { return p.status().GetNode().GetOther().GetReplaced() })
	p.takeOver(&tarnv1.TakeOverRequest{Off: []string{"s2"}})
}
