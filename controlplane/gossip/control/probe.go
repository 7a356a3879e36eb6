package control

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tarn/controlplane/gossip"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	probeEvery = 500 * time.Millisecond
	// quietProbeEvery replaces probeEvery with gossip.ProfileQuiet.
	quietProbeEvery = 1500 * time.Millisecond
	// probesPerSecond bounds a round, so that its cost does not grow with the cluster.
	probesPerSecond = 128
	// closedPause is the time between two probes of a host whose gossip port seems closed.
	closedPause = 30 * time.Second
)

// port is a leader's experience with the gossip port of a host.
type port struct {
	// open is true if the last probe was answered. Only then does silence say something about the host.
	open bool
	next time.Time
}

func (n *Node) portOf(hostID string) port {
	stored, _ := n.ports.Load(hostID)
	p, _ := stored.(port)
	return p
}

// HasAnswered reports whether a host has answered this leader's last probe.
func (n *Node) HasAnswered(hostID string) bool { return n.portOf(hostID).open }

// probe periodically probes hosts, and marks those that have stopped responding as unreachable, until ctx ends.
// The ring needs five seconds or more to detect a failure, so the leader also probes hosts that the
// ring considers alive.
func (n *Node) probe(ctx context.Context) error {
	if n.ring == nil {
		return nil
	}
	defer n.ports.Clear()
	every := probeEvery
	if gossip.Profile(n.cfg.Table.Profile) == gossip.ProfileQuiet {
		every = quietProbeEvery
	}
	for range loop.Ticks(ctx, every) {
		var round sync.WaitGroup
		for _, m := range n.toProbe(int(probesPerSecond * every.Seconds())) {
			round.Go(func() { n.ports.Store(m.Name, n.probeHost(ctx, m)) })
		}
		round.Wait()
	}
	return nil
}

// toProbe selects hosts that have reported and are not yet marked unreachable: first those that the ring does not
// consider alive or whose report is overdue, then others at random.
func (n *Node) toProbe(limit int) []gossip.Member {
	var missed, others []gossip.Member
	for _, m := range n.ring.Members() {
		switch seen, ok := n.cfg.Reports.Host(m.Name); {
		case !ok || !seen.Unreachable.IsZero() || !seen.Gossip.GetRunning() || time.Now().Before(n.portOf(m.Name).next):
		case m.State == gossip.StateAlive && n.cfg.Reports.Punctual(m.Name, time.Now()):
			others = append(others, m)
		default:
			missed = append(missed, m)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	all := append(missed, others...)
	return all[:min(len(all), limit)]
}

// probeHost takes no closed port for a dead host: the port must have answered before, and the host's other port must be
// silent too.
func (n *Node) probeHost(ctx context.Context, m gossip.Member) port {
	asked := time.Now()
	if n.ring.Answers(ctx, m) {
		return port{open: true}
	}
	if !n.HasAnswered(m.Name) {
		return port{next: asked.Add(closedPause)}
	}
	if host, _ := n.cfg.View().Host(m.Name); gossip.Accepts(ctx, host.GetAddress()) {
		return port{} // its agent may be starting
	}
	if ctx.Err() != nil || !n.cfg.Reports.Unreachable(m.Name, asked) {
		return port{open: true} // it has reported meanwhile, and is probed again
	}
	n.cfg.Ring.Logger.Warn("a host does not answer", "host", m.Name, "addr", m.Addr)
	return port{}
}

// Reach implements api.Gossip.
func (n *Node) Reach(ctx context.Context, ids []string, out *tarnv1.ControlNode) {
	if out.Gossips = n.ring != nil; n.ring == nil || n.ring.Addr() == "" {
		return
	}
	out.GossipAddress = n.ring.Addr()
	var probes sync.WaitGroup
	var found sync.Mutex
	check := func(reached bool, address string, unreached *[]string) {
		found.Lock()
		defer found.Unlock()
		if !reached {
			*unreached = append(*unreached, address)
		}
	}
	for _, p := range n.roster.list().GetPeers() {
		if at := p.GetAddress(); slices.Contains(ids, p.GetId()) && (gossip.Registered{Addr: at}).Reachable() {
			probes.Go(func() { check(gossip.Accepts(ctx, at), at, &out.GossipUnreachedTcp) })
			probes.Go(func() { check(n.ring.AnswersPings(p.GetId(), at), at, &out.GossipUnreachedUdp) })
		}
	}
	probes.Wait()
}
