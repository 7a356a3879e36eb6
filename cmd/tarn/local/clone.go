package local

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"tarn/agent/conf"
	"tarn/agent/stream"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// original is the server of which this machine is a clone.
type original struct {
	name, address string
	proof         proof
	// displaced means that the cluster has admitted this machine's agent, and not the original's.
	displaced bool
}

// proof says how an original was found.
type proof int

const (
	// answers: another process has this machine's identity now.
	answers proof = iota
	// answered: this machine's node has met such a process since its start.
	answered
)

// probeTime is how long one address has to answer.
const probeTime = 3 * time.Second

// findOriginal returns nil unless another machine has the identity of one of this machine's daemons.
func (d daemons) findOriginal(ctx context.Context) *original {
	var found *original
	if d.node != nil {
		var itself bool
		if found, itself = originalNode(ctx, *d.node); itself {
			return nil
		}
	}
	if d.agent != nil && !d.agent.Offsite.Enabled && (found == nil || found.proof == answered) {
		found = cmp.Or(originalAgent(ctx, *d.agent), found)
	}
	if found != nil {
		found.name, _ = d.nameAndAddress()
		found.displaced = d.agent != nil && install.CheckReady(ctx, install.AgentUnit, d.agent.Admin.Listen).Level == install.OK
	}
	return found
}

// originalNode asks the addresses of other machines that a node has or had. itself means that a NAT leads one of them here.
func originalNode(ctx context.Context, cfg controlplane.Config) (_ *original, itself bool) {
	m, err := identity.LoadMaterial(cfg.PKIDir)
	if err != nil {
		return nil, false
	}
	own := probeNode(ctx, m, ownListener(cfg.Listen))
	if own == nil && takesConnections(ctx, ownListener(cfg.Listen)) { // there is nothing to compare with
		return nil, false
	}
	for _, at := range foreign(append(listedAddresses(ctx, m, own), cfg.Advertise)) {
		switch there := probeNode(ctx, m, at); {
		case there.GetId() != m.Identity().ID:
		case own != nil && there.GetInstance() == own.GetInstance():
			itself = true
		default:
			return &original{address: at, proof: answers}, false
		}
	}
	if at := own.GetOriginalAddress(); at != "" {
		return &original{address: at, proof: answered}, false
	}
	return nil, itself
}

// listedAddresses returns the address that a node has for itself. If it waits, it adds the one that the others have.
func listedAddresses(ctx context.Context, m *identity.Material, own *tarnv1.ControlNode) (all []string) {
	members := own.GetMembers()
	for _, other := range own.GetMembers() {
		if own.GetWaitsFor() != "" && other.GetId() != own.GetId() {
			members = slices.Concat(members, probeNode(ctx, m, other.GetAddress()).GetMembers())
		}
	}
	for _, s := range members {
		if s.GetId() == own.GetId() {
			all = append(all, s.GetAddress())
		}
	}
	return all
}

// originalAgent asks the addresses of an agent that this machine lacks. A NAT may lead them here.
func originalAgent(ctx context.Context, cfg conf.Config) *original {
	m, err := identity.LoadMaterial(cfg.PKIDir)
	if err != nil {
		return nil
	}
	for _, at := range foreign([]string{cfg.Advertise, withHost(cfg.Advertise, cfg.ExportHost)}) {
		id, instance := probeAgent(ctx, m, at)
		if id != m.Identity().ID {
			continue
		}
		here := ownListener(cfg.Listen)
		if _, own := probeAgent(ctx, m, here); !takesConnections(ctx, here) || own != "" && own != instance {
			return &original{address: at, proof: answers}
		}
	}
	return nil
}

// foreign returns the addresses, host:port, that this machine lacks, each once.
func foreign(addresses []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(addresses))), func(at string) bool {
		host, _, _ := net.SplitHostPort(at)
		return install.HasAddress(host)
	})
}

// ownListener returns an address at which this machine reaches its own listener. It returns "" if listen names
// another machine, as it may on a clone.
func ownListener(listen string) string {
	switch host, _, _ := net.SplitHostPort(listen); {
	case host == "" || net.ParseIP(host).IsUnspecified():
		return withHost(listen, "127.0.0.1")
	case install.HasAddress(host):
		return listen
	}
	return ""
}

func takesConnections(ctx context.Context, address string) bool {
	return address != "" && install.CheckNodes(ctx, []string{address})[0].Level == install.OK
}

// probeNode returns the answer of the node at an address, or nil.
func probeNode(ctx context.Context, m *identity.Material, address string) *tarnv1.ControlNode {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if !takesConnections(ctx, address) { // the client would try again
		return nil
	}
	node, _ := askNode(ctx, m, []string{address}, nil)
	return node
}

// probeAgent returns the id in the certificate of the agent at an address, and its instance. Both are "" without an answer.
func probeAgent(ctx context.Context, m *identity.Material, address string) (id, instance string) {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	state, instance, err := stream.AskInstance(ctx, m.ClientConfig(identity.RoleAgent), address)
	if err != nil {
		return "", ""
	}
	peer, _ := identity.Peer(state) // the handshake has checked it
	return peer.ID, instance
}

// finding names the clone, and the steps that make it a new server.
func (o *original) finding() install.Finding {
	fix := "to make it a new server: `tarn setup --leave`, which changes only this machine; " + joinAnew()
	text := fmt.Sprintf("this machine is a clone of %s, which runs at %s", o.name, o.address)
	if o.proof == answered {
		text = fmt.Sprintf("this machine is a clone of %s, which has run at %s beside it", o.name, o.address)
		fix += ". If that machine is gone for good, and this one is to take its place: `tarn setup --address ADDRESS`"
	} else {
		fix += ". If it is to take the place of that machine, switch that one off first"
	}
	if o.displaced {
		text += fmt.Sprintf(". Its agent came first, and has the shares of %s until it stops; files written here since the boot stay only here", o.name)
	}
	return install.Wrong("clone", fix, "%s", text)
}

// joinAnew returns the steps of a clone after `tarn setup --leave`.
func joinAnew() string {
	return "`" + install.Purge() + "`; install the package again; then the command that `tarn setup --invite` prints on a server of the cluster, with --name NAME"
}

// refuseClone returns an error on the clone of a running server. Every change would be made in that server's name.
func refuseClone(ctx context.Context) error {
	d, _ := readDaemons() // the change reports a damaged configuration
	o := d.findOriginal(ctx)
	if o == nil || o.proof == answered {
		return nil
	}
	f := o.finding()
	return command.Fail(command.ExitRefused, "nothing was changed: %s", f.Text).Next("%s", f.Fix)
}
