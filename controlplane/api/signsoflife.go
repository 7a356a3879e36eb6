package api

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/loop"
	"tarn/internal/machine"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// probeEvery is how often the ports of silent servers are tried.
	probeEvery   = 2 * time.Second
	probesAtOnce = 64
)

// SignsOfLife has the silent hosts and nodes that accepted a connection at the last try. The zero value has
// none. Safe for concurrent use.
type SignsOfLife struct{ found atomic.Pointer[[]port] }

// Of returns the sign of life of a host or a node, or nil.
func (s *SignsOfLife) Of(id string) *tarnv1.SignOfLife {
	found := s.found.Load()
	if found == nil {
		return nil
	}
	for _, p := range *found {
		if p.id == id {
			return p.sign()
		}
	}
	return nil
}

// port is an address at which a host or a node shows that it runs.
type port struct{ id, name, address string }

func (p port) sign() *tarnv1.SignOfLife { return &tarnv1.SignOfLife{Name: p.name, Address: p.address} }

func portOf(h *tarnv1.Host) port { return port{h.GetId(), h.GetName(), h.GetAddress()} }

// WatchSilentServers keeps cfg.Signs current until ctx ends. The leader tries the silent hosts, and one of
// two nodes tries the other server.
func WatchSilentServers(ctx context.Context, cfg Config) error {
	c := &core{Config: cfg}
	for range loop.Ticks(ctx, probeEvery) {
		cfg.Signs.found.Store(new(c.openPorts(ctx, c.silentPorts())))
	}
	return nil
}

func (c *core) silentPorts() (all []port) {
	v := c.State.View()
	node, _ := c.Quorum.Node() // nil while the node is stopping
	if other := node.GetOther(); other.GetSilent() && !other.GetReplaced() {
		all = portsOfOther(v, other)
	}
	if !c.Cluster.IsLeader() {
		return all
	}
	for h := range v.Hosts() {
		if !c.Soft.Punctual(h.GetId(), time.Now()) {
			all = append(all, portOf(h))
		}
	}
	return all
}

// portsOfOther returns the ports of the other of two servers: that of its node, and that of its agent.
func portsOfOther(v *raftfsm.View, other *tarnv1.OtherNode) []port {
	all := []port{{other.GetId(), other.GetName(), other.GetAddress()}}
	for h := range v.Hosts() {
		if isOn(h, other) {
			all = append(all, port{other.GetId(), other.GetName(), h.GetAddress()})
		}
	}
	return all
}

func isOn(h *tarnv1.Host, other *tarnv1.OtherNode) bool {
	return strings.EqualFold(h.GetName(), other.GetName()) || machine.Has(h, other.GetAddress())
}

// openPorts returns the ports that accept a connection now, in their order.
func (c *core) openPorts(ctx context.Context, ports []port) []port {
	open := make([]port, len(ports))
	var probes errgroup.Group
	probes.SetLimit(probesAtOnce)
	for i, p := range ports {
		probes.Go(func() error {
			if p.address != "" && c.takesConnections(ctx, p.address) {
				open[i] = p
			}
			return nil
		})
	}
	_ = probes.Wait() // no probe returns an error
	return slices.DeleteFunc(open, func(p port) bool { return p == port{} })
}

// silentHostsSign returns the sign of life of a host, unless it has reported since the last try.
func (c *core) silentHostsSign(hostID string) *tarnv1.SignOfLife {
	if c.Soft.Punctual(hostID, time.Now()) {
		return nil
	}
	return c.Signs.Of(hostID)
}

// portsSaidOff returns the ports of the servers that a takeover names, other than this one.
func portsSaidOff(v *raftfsm.View, node *tarnv1.ControlNode, off []string) (all []port) {
	named := func(name string) bool {
		is := func(other string) bool { return strings.EqualFold(name, other) }
		return slices.ContainsFunc(off, is) && !is(node.GetName())
	}
	other := node.GetOther()
	if named(other.GetName()) && !other.GetReplaced() {
		all = portsOfOther(v, other)
	}
	for h := range v.Hosts() {
		if named(h.GetName()) && !(other.GetReplaced() && isOn(h, other)) {
			all = append(all, portOf(h))
		}
	}
	return all
}

func notOff(p port) error {
	return gate.Refused(cause.NeedsDecision, "",
		"%s, and may take writes. If it is silent, %s. If another machine has that address now, add --ignore-open-port",
		display.NotOff(p.sign()), display.CheckLine)
}
