// Package control is a control-plane node's part in the gossip ring. It tells the members
// over mTLS which keys they are to use and who else may be in the ring. On the leader it
// takes a rotation of the key from step to step. A node that is not in the ring does all
// this too. A leader in the ring also probes the hosts.
package control

import (
	"context"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Config is all that a Node needs. Every field is required.
type Config struct {
	Self    consensus.Server
	KeyFile string
	// Ring is this node's place in the ring; without Bind it has none. New sets the keys,
	// Meta, Peers and Accept.
	Ring gossip.Config
	// Join are addresses of members by configuration.
	Join []string
	View func() *raftfsm.View
	// Reports are what hosts told this node while it leads.
	Reports *observe.State
	Servers func() ([]consensus.Server, error)
	// Exchange calls another control-plane node.
	Exchange func(ctx context.Context, addr string, req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error)
	// Confirm that this node still leads.
	Confirm func(context.Context) error
}

// Node is what this package is about. Where a rotation is stands in the key files alone, so
// that any leader goes on with it.
type Node struct {
	cfg    Config
	file   *gossip.KeyFile
	ring   *gossip.Ring // nil: this node takes no part
	roster *roster
	kick   chan struct{} // holds one: look at the members now

	begin   sync.Mutex // one beginning at a time
	mu      sync.Mutex
	answers map[string]answer // of the other control-plane nodes, by id
}

// New reads the keys and returns a Node that does nothing until Run.
func New(cfg Config) (*Node, error) {
	file, err := gossip.OpenKeyFile(cfg.KeyFile)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, file: file, roster: &roster{view: cfg.View}, kick: make(chan struct{}, 1), answers: map[string]answer{}}
	if cfg.Ring.Bind == "" {
		return n, nil
	}
	keys := file.Keyring().Keys
	if len(keys) == 0 {
		return nil, fmt.Errorf("gossip.bind needs a key in %s", cfg.KeyFile)
	}
	ring := cfg.Ring
	ring.Key, ring.OtherKeys, ring.Meta = keys[0], keys[1:], n.meta(0)
	ring.Peers = func() []string { return n.roster.peers(cfg.Join) }
	ring.Accept = n.roster.accept
	if n.ring, err = gossip.New(ring); err != nil {
		return nil, err
	}
	file.Attach(n.ring)
	return n, nil
}

// Ring is this node's part in the ring; nil if it takes none.
func (n *Node) Ring() *gossip.Ring { return n.ring }

// Keyring is what this node has on its disk and in use.
func (n *Node) Keyring() gossip.Keyring { return n.file.Keyring() }

// Run takes part in the ring until ctx ends.
func (n *Node) Run(ctx context.Context) error {
	if n.ring == nil {
		return nil
	}
	return n.ring.Run(ctx)
}

// Lead is the leader's work of one term.
func (n *Node) Lead(ctx context.Context, term uint64) error {
	n.tellRing(term)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.probe(ctx) })
	group.Go(func() error { return n.rotate(ctx) })
	return group.Wait()
}

// tellRing says that this node leads. Agents ask it first then. Nobody takes it back: the
// highest term is the leader's.
func (n *Node) tellRing(term uint64) {
	if n.ring == nil {
		return
	}
	if err := n.ring.SetMeta(n.meta(term)); err != nil {
		n.cfg.Ring.Logger.Debug("the gossip ring has not heard yet who leads", "err", err)
	}
}

// meta is what others see of this node in the ring. The term is 0 until it has led.
func (n *Node) meta(term uint64) gossip.Meta {
	return gossip.Meta{Role: gossip.RoleControl, HostID: n.cfg.Self.ID, APIAddress: n.cfg.Self.Addr, Leads: term}
}
