package api_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/api"
	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// moveHost registers a replica's host again, with another address.
func (s *server) moveHost(r *tarnv1.Replica, address string) *tarnv1.Host {
	s.T.Helper()
	was, _ := s.FSM.View().Host(r.GetHostId())
	host := apitest.HostRecord(was.GetId(), was.GetName(), was.GetAvailabilityZone())
	host.Address = address
	agent := s.Client(s.TLS(identity.Subject{Role: identity.RoleAgent, ID: host.GetId()}))
	if _, err := agent.Agent.Register(s.T.Context(), &tarnv1.RegisterRequest{Host: host}); err != nil {
		s.T.Fatal(err)
	}
	return host
}

// awaitSign watches the silent hosts until one has a sign of life.
func (s *server) awaitSign(hostID string) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	s.T.Cleanup(cancel)
	go func() { _ = api.WatchSilentServers(ctx, s.Config) }()
	for tick := time.Tick(10 * time.Millisecond); s.Config.Signs.Of(hostID) == nil; <-tick {
		if ctx.Err() != nil {
			s.T.Fatal("the host has no sign of life")
		}
	}
}

func TestSignOfLifeIsShownWhereAHostIsCalledOff(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	ctx, op := t.Context(), s.Operator()
	share, target := s.AddPromotableShare(op)
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	alive, dead := s.moveHost(owner, port.Addr().String()), s.moveHost(target, testenv.ClosedPort(t))
	s.Soft.Lead(time.Now().Add(-time.Hour))
	s.Leases.Lead(time.Now().Add(-time.Hour))
	s.awaitSign(alive.GetId())

	for _, req := range []*tarnv1.PreviewFailoverRequest{{Id: alive.GetName()}, {Zone: alive.GetAvailabilityZone()}} {
		lost, err := op.Hosts.PreviewFailover(ctx, req)
		if signs := lost.GetSignsOfLife(); len(signs) != 1 || signs[0].GetAddress() != alive.GetAddress() {
			t.Errorf("the failover of %v: %v, %v", req, lost, err)
		}
	}
	if lost, err := op.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: dead.GetName()}); err != nil || len(lost.GetSignsOfLife()) > 0 {
		t.Errorf("the failover of a host that is off: %v, %v", lost, err)
	}
	if preview, err := op.Replicas.PreviewPromotion(ctx, &tarnv1.GetRequest{Id: target.GetId()}); preview.GetOwnerSilent().GetSignOfLife() == nil {
		t.Errorf("the promotion: %v, %v", preview, err)
	}
	preview, err := s.Member("default").Replicas.PreviewPromotion(ctx, &tarnv1.GetRequest{Id: target.GetId()})
	if err != nil || strings.Contains(preview.String(), alive.GetAddress()) {
		t.Errorf("a member gets %v, %v", preview, err)
	}
	if status, err := op.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{}); !strings.Contains(strings.Join(status.GetProblems(), "\n"), "MTU") {
		t.Errorf("the problems: %q, %v", status.GetProblems(), err)
	}

	_, err = op.Operator.TakeOver(ctx, &tarnv1.TakeOverRequest{Off: []string{alive.GetName()}})
	wantCode(t, err, connect.CodeFailedPrecondition)
	if _, err := op.Operator.TakeOver(ctx, &tarnv1.TakeOverRequest{Off: []string{dead.GetName()}}); err != nil {
		t.Errorf("the takeover from a host that is off: %v", err)
	}
}
