package controlplane

import (
	"context"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Compare makes every node compare its state with the leader's, which n has to be.
func (n *Node) Compare(ctx context.Context) error {
	v := n.fsm.View()
	return n.decide(ctx, &raftv1.Command{Verb: &raftv1.Command_CheckHash{
		CheckHash: &raftv1.CheckHash{Index: v.Index(), Hash: v.Hash()},
	}})
}

// GossipSays is what the ring believes of a host.
func (n *Node) GossipSays(id string) gossip.State {
	for _, m := range n.gossip.Ring().Members() {
		if m.Name == id {
			return m.State
		}
	}
	return 0
}

// GossipHasAnswered reports whether a host has answered the last probe.
func (n *Node) GossipHasAnswered(id string) bool { return n.gossip.HasAnswered(id) }

// GossipOrders are what a member is told that knows nothing.
func (n *Node) GossipOrders() *tarnv1.GossipOrders { return n.gossip.Orders(nil) }

// GossipAddr is where the ring reaches this node; empty until it does.
func (n *Node) GossipAddr() string { return n.gossip.Ring().Addr() }

// Consensus returns the node's part in the replicated log.
func (n *Node) Consensus() *consensus.Node { return n.consensus }

// PutOutbox replaces the outbox of notifications; n has to lead.
func (n *Node) PutOutbox(ctx context.Context, o *raftv1.Outbox) error {
	return n.decide(ctx, &raftv1.Command{Verb: &raftv1.Command_PutOutbox{PutOutbox: o}})
}

// OtherName is the name of the other node of a pair.
func (n *Node) OtherName() string { return n.quorum.Other().GetName() }

// DiscardedIDs returns the ids of the discarded logs that the node still has.
func (n *Node) DiscardedIDs() []string { return n.quorum.discarded.IDs() }
