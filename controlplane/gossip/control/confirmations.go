package control

import (
	"cmp"
	"fmt"
	"slices"

	"tarn/controlplane/gossip"
	tarnv1 "tarn/proto/tarn/v1"
)

// Keys implements api.Gossip.
func (n *Node) Keys() *tarnv1.GossipKeys {
	have := n.Keyring()
	out := &tarnv1.GossipKeys{Number: have.Number, Phase: have.Message().GetPhase(), Fingerprints: have.Fingerprints()}
	out.BegunBy, out.BegunAt = have.Begun.Message()
	out.Members = append(n.controlMembers(have), n.hostMembers(have)...)
	if have.Number == 0 {
		return out // A hand-written key ring is not distributed.
	}
	for _, m := range out.GetMembers() {
		if m.GetRequired() && !m.GetConfirmed() {
			out.WaitsFor = append(out.WaitsFor, fmt.Sprintf("%s %s: %s", m.GetRole(), cmp.Or(m.GetName(), m.GetId()), m.GetError()))
		}
	}
	return out
}

// controlMembers returns each control-plane node's progress in installing the key ring have. All of
// them must confirm, even those that are down.
func (n *Node) controlMembers(have gossip.Keyring) []*tarnv1.GossipMember {
	servers, err := n.cfg.Servers()
	if err != nil {
		// The members are unknown, so return an unconfirmed one, which blocks the rotation.
		return []*tarnv1.GossipMember{{Id: n.cfg.Self.ID, Role: gossip.RoleControl.String(), Required: true, Error: err.Error()}}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var out []*tarnv1.GossipMember
	for _, s := range servers {
		m := &tarnv1.GossipMember{Id: s.ID, Role: gossip.RoleControl.String(), Required: true}
		a, asked := n.answers[s.ID]
		switch {
		case s.ID == n.cfg.Self.ID:
			setConfirmation(m, have, n.file.State(n.ring))
		case !asked:
			m.Error = "was not asked yet"
		case a.err != nil:
			m.Error = fmt.Sprintf("%s does not answer: %v", s.Addr, a.err)
		default:
			setConfirmation(m, have, a.state)
		}
		out = append(out, m)
	}
	return out
}

// hostMembers returns each storage host's progress in installing the key ring have, from its reports.
// Only hosts that are up must confirm; the others get the keys when they return. Revoked hosts are
// omitted.
func (n *Node) hostMembers(have gossip.Keyring) []*tarnv1.GossipMember {
	var out []*tarnv1.GossipMember
	v := n.cfg.View()
	for h := range v.Hosts() {
		if v.Revoked(h.GetId()) || h.GetOffsite() {
			continue
		}
		m := &tarnv1.GossipMember{
			Id: h.GetId(), Name: h.GetName(), Role: gossip.RoleAgent.String(), Required: h.GetState() == tarnv1.HostState_HOST_STATE_UP,
		}
		if seen, ok := n.cfg.Reports.Host(h.GetId()); !ok {
			m.Error = "has not reported to this leader yet"
		} else {
			setConfirmation(m, have, seen.Gossip)
			// A host that does not gossip has nothing to confirm.
			m.Confirmed = m.GetConfirmed() || !m.GetRunning()
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b *tarnv1.GossipMember) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out
}

func setConfirmation(m *tarnv1.GossipMember, have gossip.Keyring, state *tarnv1.GossipState) {
	m.Running, m.Address, m.Number = state.GetRunning(), state.GetAddress(), state.GetNumber()
	m.Confirmed, m.Error = have.Has(state) && state.GetError() == "", state.GetError()
	if !m.GetConfirmed() && m.GetError() == "" && have.Number > 0 {
		m.Error = fmt.Sprintf("has keys number %d, not yet %d", state.GetNumber(), have.Number)
	}
}
