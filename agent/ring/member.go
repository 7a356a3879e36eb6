package ring

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/hostparts"
	"tarn/controlplane/gossip"
	"tarn/controlplane/identity"
	"tarn/internal/config"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// ringStart is how long a registration waits for the ring's address.
const ringStart = 500 * time.Millisecond

// Member is this host's membership in the gossip ring. The ring's keys and the list of allowed
// members come from the control plane, over mutual TLS.
type Member struct {
	file *gossip.KeyFile
	ring *gossip.Ring
	// revoked returns an error if the identity is revoked.
	revoked func(id string) error
	// roster is the control plane's latest list of members. While it is nil, any member with a valid
	// key is accepted.
	roster atomic.Pointer[registered]

	meta    gossip.Meta // this host's metadata at startup
	learn   func(nodes []string, leader string)
	members *prometheus.GaugeVec // by state
	news    func()               // triggers a report
	log     *slog.Logger
}

// registered holds the cluster's members by id.
type registered struct {
	members map[string]gossip.Registered
	digest  []byte
}

func newRegistered(said *tarnv1.GossipRoster) *registered {
	out := &registered{members: map[string]gossip.Registered{}, digest: said.GetDigest()}
	for _, p := range said.GetPeers() {
		role := gossip.RoleAgent
		if p.GetRole() == gossip.RoleControl.String() {
			role = gossip.RoleControl
		}
		out.members[p.GetId()] = gossip.Registered{Role: role, Addr: p.GetAddress()}
	}
	return out
}

// accept implements gossip.Config.Accept. It rejects members that are revoked or do not match the
// roster.
func (p *Member) accept(m gossip.Member) error {
	if err := p.revoked(m.Name); err != nil {
		return fmt.Errorf("%w: %w", gossip.ErrStranger, err)
	}
	known := p.roster.Load()
	if known == nil {
		return nil
	}
	r, ok := known.members[m.Name]
	if !ok {
		return fmt.Errorf("%w: %s %s at %s", gossip.ErrStranger, m.Meta.Role, m.Name, m.Addr)
	}
	return r.Confirm(m)
}

// peers returns the addresses to join: the configured ones, and those of the roster's reachable
// members.
func (p *Member) peers(configured []string) []string {
	known := p.roster.Load()
	if known == nil {
		return configured
	}
	out := append([]string(nil), configured...)
	for id, r := range known.members {
		if r.Reachable() && p.revoked(id) == nil {
			out = append(out, r.Addr)
		}
	}
	return out
}

// State returns the gossip state for a report. It is empty if p is nil, as on a host without gossip.
func (p *Member) State() *tarnv1.GossipState {
	if p == nil {
		return &tarnv1.GossipState{}
	}
	out := p.file.State(p.ring)
	if known := p.roster.Load(); known != nil {
		out.RosterDigest = known.digest
	}
	return out
}

// applyOrders installs the roster and the keyring in orders, if present. changed reports whether the
// keys may have changed.
func (p *Member) applyOrders(orders *tarnv1.GossipOrders) (changed bool, err error) {
	if p == nil || orders == nil {
		return false, nil
	}
	if orders.GetRoster() != nil {
		p.roster.Store(newRegistered(orders.GetRoster()))
		p.ring.Again()
	}
	if orders.GetKeyring() == nil {
		return false, nil
	}
	k, err := gossip.KeyringOf(orders.GetKeyring())
	if err != nil {
		return false, err
	}
	taken, err := p.file.Take(k)
	return taken || err != nil, err
}

// Address returns this host's gossip address. It waits up to ringStart for the ring to start.
func (p *Member) Address(ctx context.Context) string {
	if p == nil {
		return ""
	}
	timer := time.NewTimer(ringStart)
	defer timer.Stop()
	select {
	case <-p.ring.Ready():
	case <-timer.C:
	case <-ctx.Done():
	}
	return p.ring.Addr()
}

// IsAt reports whether address is still the result of Address. It does not wait.
func (p *Member) IsAt(address string) bool { return p == nil || p.ring.Addr() == address }

// Config connects the ring to the rest of the agent.
type Config struct {
	Gossip config.Gossip
	// Zone, StreamAddress and Pools describe the host to the other members.
	Zone, StreamAddress string
	Pools               int
	// Locate returns the host's address in the ring.
	Locate          func(context.Context) string
	Logger          *slog.Logger
	HostID, Cluster string
	// Revoked returns an error for a revoked identity.
	Revoked func(id string) error
	// Learn gets the addresses of the control-plane nodes in the ring, and that of their leader.
	Learn        func(nodes []string, leader string)
	Capabilities func(context.Context) map[string]string
	// Report asks for a report to the leader.
	Report   func()
	Registry *prometheus.Registry
	Counters *metrics.Agent
}

// Run takes part in the ring until ctx ends.
func (p *Member) Run(ctx context.Context) error { return p.ring.Keep(ctx) }

// New prepares the host's gossip membership. It returns nil if gossip is not configured.
func New(c Config) (*Member, error) {
	if c.Gossip.Bind == "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), hostparts.CallTimeout)
	defer cancel()
	p := &Member{
		revoked: c.Revoked,
		learn:   c.Learn,
		members: c.Counters.GossipMembers,
		news:    c.Report,
		log:     c.Logger,
		meta: gossip.Meta{
			Role: gossip.RoleAgent, HostID: c.HostID, Zone: c.Zone, StreamAddress: c.StreamAddress,
			Capabilities: capabilityHash(c.Capabilities(ctx)), Pools: uint32(c.Pools),
		},
	}
	var err error
	p.file, p.ring, err = gossip.Open(c.Gossip, gossip.Config{
		Label: c.Cluster, Meta: p.meta, Accept: p.accept, Notify: p.notify, Logger: c.Logger,
		Locate: c.Locate,
		Peers:  func() []string { return p.peers(c.Gossip.Join) },
		Refused: func(m gossip.Member, err error) {
			c.Counters.GossipRefused.WithLabelValues(gossip.Reason(err)).Inc()
			p.followMove(m, err)
		},
		Admit: identity.NewAdmission(identity.GossipLimits()).Admit,
	})
	if err != nil {
		return nil, err
	}
	metrics.RegisterGossipKeys(c.Registry, func() int { return len(p.file.Keyring().Keys) })
	return p, nil
}

// followMove tries the new address of a control-plane node that was refused for it. Only that node can send the roster
// that admits it, and its certificate shows whether it is genuine.
func (p *Member) followMove(m gossip.Member, refusal error) {
	if errors.Is(refusal, gossip.ErrAddress) && m.Meta.Role == gossip.RoleControl && m.Meta.APIAddress != "" {
		p.learn([]string{m.Meta.APIAddress}, "")
	}
}

// Announce updates the capability hash in this host's gossip metadata after a registration.
func (p *Member) Announce(features map[string]string) {
	if p == nil {
		return
	}
	p.ring.Again() // other members accept this host now that it is registered
	meta := p.meta
	meta.Capabilities = capabilityHash(features)
	if err := p.ring.SetMeta(meta); err != nil {
		p.log.Debug("capabilities were not gossiped yet", "err", err)
	}
}

// notify is called when members join, leave or change. It updates the client's list of control-plane
// nodes, and the metrics.
func (p *Member) notify([]gossip.Event) {
	p.learn(p.ring.ControlNodes())
	seen := p.ring.Stats()
	for state, count := range map[gossip.State]int{
		gossip.StateAlive: seen.Alive, gossip.StateFailed: seen.Failed, gossip.StateLeft: seen.Left,
	} {
		p.members.WithLabelValues(state.String()).Set(float64(count))
	}
}

// Follow applies the gossip orders from the response to a report.
func (p *Member) Follow(orders *tarnv1.GossipOrders) {
	failedBefore := p != nil && p.file.Problem() != nil
	changed, err := p.applyOrders(orders)
	if err != nil && failedBefore {
		return // the regular reports say so, and each of them brings another attempt
	}
	if err != nil {
		p.log.Error("newer keys of the gossip ring could not be taken", "err", err)
	}
	if changed {
		p.news() // the key rotation waits for this host's confirmation
	}
}

// capabilityHash returns a hash over all capabilities, so that gossip can signal a change.
func capabilityHash(features map[string]string) uint64 {
	hash := fnv.New64a()
	for _, key := range slices.Sorted(maps.Keys(features)) {
		// A hash.Hash never fails.
		_, _ = fmt.Fprintf(hash, "%s=%s\n", key, features[key])
	}
	return hash.Sum64()
}
