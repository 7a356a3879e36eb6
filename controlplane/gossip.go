package controlplane

import (
	"context"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	"tarn/controlplane/gossip/control"
	"tarn/controlplane/identity"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// openGossip prepares this node's membership in the gossip ring. No decision depends on gossip.
func (n *Node) openGossip() error {
	var err error
	n.gossip, err = control.New(control.Config{
		Self:  consensus.Server{ID: n.id, Addr: n.cfg.Advertise},
		Table: n.cfg.Gossip,
		Ring: gossip.Config{
			Label:   n.material.Identity().Cluster,
			Refused: func(_ gossip.Member, err error) { n.counters.GossipRefused.WithLabelValues(gossip.Reason(err)).Inc() },
			Notify:  n.heardGossip,
			Admit:   identity.NewAdmission(identity.GossipLimits()).Admit,
			Logger:  n.log,
		},
		View:    n.fsm.View,
		Reports: n.soft,
		Servers: n.consensus.Servers,
		Exchange: func(ctx context.Context, addr string, req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error) {
			return n.peers.at(addr).ExchangeGossip(ctx, req)
		},
		Confirm: func(ctx context.Context) error {
			_, err := n.commands.ReadIndex(ctx)
			return err
		},
	})
	if err == nil && n.gossip.Ring() != nil {
		metrics.RegisterGossipKeys(n.registry, func() int { return len(n.gossip.Keyring().Keys) })
	}
	return err
}

func (n *Node) heardGossip(events []gossip.Event) {
	for _, e := range events {
		if e.ConflictAddr != "" || e.Refused != nil {
			continue // the ring has logged it already
		}
		n.log.Debug("gossip", "host", e.Member.Name, "state", e.Member.State.String())
	}
	seen := n.gossip.Ring().Stats()
	for state, count := range map[gossip.State]int{
		gossip.StateAlive: seen.Alive, gossip.StateFailed: seen.Failed, gossip.StateLeft: seen.Left,
	} {
		n.counters.GossipMembers.WithLabelValues(state.String()).Set(float64(count))
	}
}
