// Package control manages the gossip ring from a control-plane node. It sends the members their keys
// and the list of allowed members over mTLS. On the leader it advances key rotations step by step. It
// does all this even on a node that does not gossip itself. A leader that does also probes the hosts.
package control

import (
	"context"
	"net"
	"sync"

	"golang.org/x/sync/errgroup"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	"tarn/controlplane/observe"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Config configures a Node. Every field is required.
type Config struct {
	Self  consensus.Server
	Table config.Gossip
	// Ring has the other settings of this node's own membership. New sets Meta, Locate, Peers and Accept.
	Ring gossip.Config
	View func() *raftfsm.View
	// Reports holds the hosts' reports while this node leads.
	Reports *observe.State
	Servers func() ([]consensus.Server, error)
	// Exchange calls another control-plane node.
	Exchange func(ctx context.Context, addr string, req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error)
	// Confirm returns nil if a majority confirms that this node still leads.
	Confirm func(context.Context) error
}

// Node is a control-plane node's manager of the gossip ring. The progress of a rotation is stored only
// in the key files, so that any leader can continue it.
type Node struct {
	cfg    Config
	file   *gossip.KeyFile
	ring   *gossip.Ring // nil if this node does not gossip
	roster *roster
	kick   chan struct{} // buffer of one; makes rotate check the members now
	ports  sync.Map      // the port of each probed host, by id

	begin   sync.Mutex // serializes changes of the keys by this leader
	mu      sync.Mutex
	answers map[string]answer // of the other control-plane nodes, by id
}

// New reads the keys and returns a Node that does nothing until Run.
func New(cfg Config) (*Node, error) {
	n := &Node{cfg: cfg, roster: newRoster(cfg.View), kick: make(chan struct{}, 1), answers: map[string]answer{}}
	host, _, _ := net.SplitHostPort(cfg.Self.Addr)
	ring := cfg.Ring
	ring.Meta, ring.Accept = n.meta(0), n.roster.accept
	ring.Locate = func(context.Context) string { return host }
	ring.Peers = func() []string { return n.roster.peers(cfg.Table.Join) }
	var err error
	if n.file, n.ring, err = gossip.Open(cfg.Table, ring); err != nil {
		return nil, err
	}
	return n, nil
}

// Ring returns this node's ring, or nil if it does not gossip.
func (n *Node) Ring() *gossip.Ring { return n.ring }

// Keyring returns this node's current key ring.
func (n *Node) Keyring() gossip.Keyring { return n.file.Keyring() }

// Run takes part in the ring until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	if n.ring == nil {
		return nil
	}
	return n.ring.Keep(ctx)
}

// Lead announces the leadership of term, and then probes hosts and advances key rotations until ctx
// ends.
func (n *Node) Lead(ctx context.Context, term uint64) error {
	n.announceLeadership(term)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.probe(ctx) })
	group.Go(func() error { return n.rotate(ctx) })
	return group.Wait()
}

// announceLeadership gossips that this node leads term, so that agents try it first. The announcement
// is never withdrawn: the node with the highest term counts as the leader.
func (n *Node) announceLeadership(term uint64) {
	if n.ring == nil {
		return
	}
	if err := n.ring.SetMeta(n.meta(term)); err != nil {
		n.cfg.Ring.Logger.Debug("the gossip ring has not heard yet who leads", "err", err)
	}
}

// meta returns this node's gossip metadata. term is the last term that it has led, or 0.
func (n *Node) meta(term uint64) gossip.Meta {
	return gossip.Meta{Role: gossip.RoleControl, HostID: n.cfg.Self.ID, APIAddress: n.cfg.Self.Addr, Leads: term}
}
