package control

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"tarn/controlplane/gossip"
	"tarn/internal/loop"
)

const (
	probeEvery = 500 * time.Millisecond
	// maxProbes bounds a round, so that its cost does not grow with the cluster.
	maxProbes = 64
)

// probe periodically probes hosts, and marks those that do not respond as unreachable, until ctx ends.
// The ring needs five seconds or more to detect a failure, so the leader also probes hosts that the
// ring considers alive.
func (n *Node) probe(ctx context.Context) error {
	if n.ring == nil {
		return nil
	}
	for range loop.Ticks(ctx, probeEvery) {
		var round sync.WaitGroup
		for _, m := range n.toProbe() {
			round.Go(func() { n.probeHost(ctx, m) })
		}
		round.Wait()
	}
	return nil
}

// toProbe selects up to maxProbes hosts that have reported and are not yet marked unreachable: first
// those that the ring does not consider alive, then others at random.
func (n *Node) toProbe() []gossip.Member {
	var missed, others []gossip.Member
	for _, m := range n.ring.Members() {
		switch seen, ok := n.cfg.Reports.Host(m.Name); {
		case !ok || !seen.Unreachable.IsZero() || !seen.Gossip.GetRunning():
		case m.State == gossip.StateAlive:
			others = append(others, m)
		default:
			missed = append(missed, m)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	all := append(missed, others...)
	return all[:min(len(all), maxProbes)]
}

func (n *Node) probeHost(ctx context.Context, m gossip.Member) {
	asked := time.Now()
	if !n.ring.Answers(ctx, m) && ctx.Err() == nil && n.cfg.Reports.Unreachable(m.Name, asked) {
		n.cfg.Ring.Logger.Warn("a host does not answer", "host", m.Name, "addr", m.Addr)
	}
}
