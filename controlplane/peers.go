package controlplane

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

// peers calls other control-plane nodes directly, which works without a leader. Each call goes to
// exactly the given address, once; package consensus does the retries.
type peers struct {
	transport *http.Transport
	dialer    *identity.Dialer
	version   uint32 // the command version of this node
}

// newPeers returns a client that does not connect to any identity for which refuse returns an error.
// refuse may be nil.
func newPeers(material *identity.Material, refuse func(id string) error) *peers {
	conf := material.ClientConfig(identity.RoleControl)
	conf.NextProtos = []string{"h2"}
	p := &peers{dialer: identity.NewDialer(conf, refuse), version: raftfsm.CommandVersion}
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	p.transport = &http.Transport{
		DialTLSContext:    p.dial,
		Protocols:         protocols,
		ForceAttemptHTTP2: true,
		IdleConnTimeout:   30 * time.Second,
		HTTP2:             &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
	}
	return p
}

func (p *peers) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := p.dialer.DialTLS(ctx, network, addr)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", gate.ErrUnreached, err)
	}
	return conn, nil
}

// drop closes the connections to a node, and returns their number.
func (p *peers) drop(id string) int { return p.dialer.Drop(id) }

// Join implements consensus.Peers.
func (p *peers) Join(ctx context.Context, addr string, req consensus.JoinRequest) (consensus.JoinAnswer, error) {
	res, err := p.at(addr).Hello(ctx, &tarnv1.HelloRequest{
		Id: req.Server.ID, Address: req.Server.Addr,
		Known: consensus.Messages(req.Known), Founders: consensus.Messages(req.Founders),
		StillMember: req.StillMember, FormerMember: req.Former, CommandVersion: p.version,
	})
	if err != nil {
		return consensus.JoinAnswer{}, err
	}
	answer := consensus.JoinAnswer{Status: consensus.JoinNoCluster, LeaderAddr: res.GetLeaderAddress(), Known: consensus.ServersOf(res.GetKnown()), Consent: res.GetConsent()}
	switch {
	case res.GetRemoved():
		answer.Status = consensus.JoinRemoved
	case res.GetJoined():
		answer.Status = consensus.JoinDone
	case res.GetHasCluster():
		answer.Status = consensus.JoinElsewhere
	}
	return answer, nil
}

// Identify implements consensus.Peers.
func (p *peers) Identify(ctx context.Context, addr string) (consensus.Runner, error) {
	said, err := p.node(ctx, addr)
	return consensus.Runner{ID: said.GetId(), Instance: said.GetInstance()}, err
}

func (p *peers) at(addr string) tarnv1connect.OperatorServiceClient {
	return tarnv1connect.NewOperatorServiceClient(&http.Client{Transport: p.transport}, "https://"+addr, connect.WithReadMaxBytes(1<<20))
}

// commandVersion asks the node at addr for the highest command version that it can apply. self is the
// calling node.
func (p *peers) commandVersion(ctx context.Context, addr string, self consensus.Server) (uint32, error) {
	res, err := p.hello(ctx, addr, self)
	return res.GetCommandVersion(), err
}

// hello queries a member's command version and policy hash, without asking to join.
func (p *peers) hello(ctx context.Context, addr string, self consensus.Server) (*tarnv1.HelloResponse, error) {
	return p.at(addr).Hello(ctx, &tarnv1.HelloRequest{
		Id: self.ID, Address: self.Addr, StillMember: true, CommandVersion: p.version,
	})
}

// release returns the version of tarn that the node at addr runs, or "" if it does not answer.
func (p *peers) release(ctx context.Context, addr string) string {
	status, _ := p.at(addr).GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return status.GetVersion()
}

func (p *peers) close() { p.transport.CloseIdleConnections() }
