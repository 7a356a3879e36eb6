package control

import (
	"context"
	"crypto/rand"
	"math"

	"tarn/controlplane/gossip"
)

func newKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return key
}

// offerKeys draws a key that all members take: the cluster's first, if a control-plane node waits for one, and another
// after a restore. Hosts then have a higher number than the nodes, whose key may have been retired. Call it after ask.
func (n *Node) offerKeys(ctx context.Context) {
	n.begin.Lock()
	defer n.begin.Unlock()
	have := n.Keyring()
	number, isBehind := n.hostsNumber(have)
	due := len(have.Keys) == 0 && n.nodeWantsKey() || have.Number > 0 && isBehind && n.allNodesAnswer()
	if due && n.cfg.Confirm(ctx) == nil && n.take(gossip.Keyring{Number: number + 1, Keys: [][]byte{newKey()}}) {
		n.wake()
	}
}

// hostsNumber returns the highest number of the hosts that would not take have, and whether there is such a host. It ignores a
// number that no rotations can have reached.
func (n *Node) hostsNumber(have gossip.Keyring) (number uint64, found bool) {
	for h := range n.cfg.View().Hosts() {
		seen, ok := n.cfg.Reports.Host(h.GetId())
		if ok && seen.Gossip.GetRunning() && seen.Gossip.GetNumber() < math.MaxUint32 && !have.Has(seen.Gossip) && have.Offer(seen.Gossip) == nil {
			number, found = max(number, seen.Gossip.GetNumber()), true
		}
	}
	return number, found
}

func (n *Node) nodeWantsKey() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range n.answers {
		if a.state.GetWantsKey() {
			return true
		}
	}
	return n.file.State(n.ring).GetWantsKey()
}

// allNodesAnswer is false while a silent node may have newer keys.
func (n *Node) allNodesAnswer() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range n.answers {
		if a.err != nil {
			return false
		}
	}
	return true
}
