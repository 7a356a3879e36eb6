package local

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/identity"
	"tarn/internal/config"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// ringMember is a daemon of this machine that can take part in the gossip ring.
type ringMember struct {
	file, unit, admin string
	table             config.Gossip
}

func (d daemons) ringMembers() (all []ringMember) {
	if d.node != nil {
		all = append(all, ringMember{install.NodeFile, install.NodeUnit, d.node.Admin.Listen, d.node.Gossip})
	}
	if d.agent != nil && !d.agent.Offsite.Enabled {
		all = append(all, ringMember{install.AgentFile, install.AgentUnit, d.agent.Admin.Listen, d.agent.Gossip})
	}
	return all
}

// gossiping returns the daemons that are configured for gossip.
func (d daemons) gossiping() []ringMember {
	return slices.DeleteFunc(d.ringMembers(), func(m ringMember) bool { return m.table.Bind == "" })
}

// gossipSteps returns the steps of --gossip or --no-gossip on a machine that is set up; none if it is like that already.
func (c *SetupCmd) gossipSteps(ctx context.Context, a *App, d daemons) (steps []step, _ error) {
	if c.Gossip && len(d.ringMembers()) == 0 {
		return nil, errOffsiteGossip()
	}
	if !c.Gossip && !c.NoGossip {
		return nil, nil
	}
	alone := len(slices.DeleteFunc(c.given(), func(flag string) bool { return flag == "--dry-run" })) == 1
	for _, m := range d.ringMembers() {
		restart := map[string]step{install.NodeUnit: a.startNode(), install.AgentUnit: a.startAgent()}[m.unit]
		switch differs := c.Gossip != (m.table.Bind != ""); {
		case differs && !alone:
			return nil, command.Usage("this machine is set up, and this command does not change its gossip").
				Next("run `tarn setup --gossip` or `tarn setup --no-gossip` alone")
		case differs:
			steps = append(steps, m.switchStep(c.Gossip), restart)
		case alone && c.Gossip != install.Gossips(ctx, m.admin): // an earlier command may have been interrupted
			steps = append(steps, restart)
		}
	}
	if len(steps) > 0 && c.Gossip {
		steps = append(steps, awaitRing())
	}
	return steps, nil
}

func (m ringMember) switchStep(on bool) step {
	if on {
		return step{"switch gossip on in " + m.file, func(context.Context) error { return install.Append(m.file, install.GossipTable) }}
	}
	return step{"switch gossip off in " + m.file, func(context.Context) error { return install.Remove(m.file, install.GossipTable) }}
}

func errOffsiteGossip() error {
	return command.Usage("an off-site host is in no gossip ring").Next("leave --gossip out")
}

// ringPatience covers the way of a first key: to the leader's next look at the nodes, and to a host's next report.
const ringPatience = 20 * time.Second

// awaitRing returns a step that gives the daemons time to get the key. The doctor names one that does not gossip then.
func awaitRing() step {
	return step{"wait for the gossip ring, if this machine is in one", func(ctx context.Context) error {
		d, err := readDaemons()
		ctx, cancel := context.WithTimeout(ctx, ringPatience)
		defer cancel()
		for _, m := range d.gossiping() {
			for !m.hasKey() && loop.Sleep(ctx, 200*time.Millisecond) == nil {
			}
		}
		return err
	}}
}

func (m ringMember) hasKey() bool { return install.Exists(m.table.KeyFile) }

// hasRing reports whether one of the control-plane nodes at those addresses is configured for gossip.
func hasRing(ctx context.Context, m *identity.Material, nodes []string) bool {
	return slices.ContainsFunc(nodes, func(address string) bool {
		node, _ := askNode(ctx, m, []string{address}, nil) // the others speak for one that does not answer
		return node.GetGossips()
	})
}

// checkGossip notes the daemons of this machine that do not gossip although they should, and the ports that are closed.
// nodes are the answers of the control-plane nodes.
func checkGossip(ctx context.Context, nodes []*tarnv1.ControlNode) []install.Finding {
	d, _ := readDaemons() // examine reports a damaged configuration
	members := d.gossiping()
	if len(members) == 0 {
		return nil
	}
	_, address := d.nameAndAddress()
	var ports []string
	for _, m := range members {
		ports = append(ports, portOf(m.table.Bind))
	}
	if closed := install.CheckGossipFirewall(ctx, address, ports); len(closed) > 0 {
		return closed
	}
	var found []install.Finding
	open := install.OpenGossip(ctx, address, ports)
	for _, m := range members {
		found = append(found, m.check(ctx, open)...)
	}
	for _, n := range nodes {
		found = append(found, checkGossipWith(ctx, n, open)...)
	}
	if len(found) == 0 {
		return []install.Finding{install.Fine("gossip", "runs on port %s, TCP and UDP", strings.Join(ports, ", "))}
	}
	return found
}

// check notes a daemon that runs without its part of the ring. open is the command that opens its port.
func (m ringMember) check(ctx context.Context, open string) []install.Finding {
	switch port := portOf(m.table.Bind); {
	case install.CheckReady(ctx, m.unit, m.admin).Level != install.OK || m.startsSoon(ctx):
		return nil
	case !m.hasKey():
		return []install.Finding{install.ClosedGossip("run `tarn setup --gossip` on a machine with a control-plane node, once all nodes are upgraded",
			"%s waits for the cluster's gossip key", m.unit)}
	default:
		return []install.Finding{install.ClosedGossip(open+"; if `ss -lnp sport = "+port+"` names another program, stop that",
			"%s cannot use port %s over TCP and UDP", m.unit, port)}
	}
}

// startsSoon reports whether the daemon gossips, or begins to within a second.
func (m ringMember) startsSoon(ctx context.Context) bool {
	return install.Gossips(ctx, m.admin) || loop.Sleep(ctx, time.Second) == nil && install.Gossips(ctx, m.admin)
}

// checkGossipWith notes the gossip that does not pass between this machine and a node, in either direction.
func checkGossipWith(ctx context.Context, n *tarnv1.ControlNode, open string) (found []install.Finding) {
	there := n.GetGossipAddress()
	openThere := install.OpenWithIptables([]string{portOf(there)})
	if tcp := n.GetGossipUnreachedTcp(); len(tcp) > 0 {
		found = append(found, install.ClosedGossip(open, "%s does not reach %s over TCP", n.GetName(), joinSorted(tcp)))
	}
	if udp := n.GetGossipUnreachedUdp(); len(udp) > 0 {
		found = append(found, install.ClosedGossip(open+"; or, if its own port "+portOf(there)+" is closed, there: "+openThere,
			"%s does not reach %s over UDP", n.GetName(), joinSorted(udp)))
	}
	if there != "" && !takesConnections(ctx, there) {
		found = append(found, install.ClosedGossip("run `tarn doctor` there; or, with iptables there: "+openThere, "this machine does not reach %s of %s over TCP", there, n.GetName()))
	}
	return found
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}
