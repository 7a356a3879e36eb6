package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/identity"
	"tarn/internal/config"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// move gives this machine's daemons its new address and those of other nodes, and restarts them. It needs no quorum.
func (c *SetupCmd) move(ctx context.Context, a *App) error {
	d, err := readDaemons()
	if err != nil {
		return err
	}
	others, err := c.checkMove(d)
	if err != nil {
		return err
	}
	if d.node == nil { // the agent would restart without knowing a node that answers
		if err := c.refuseOnProblems(a, install.CheckNodes(ctx, others)); err != nil {
			return err
		}
	}
	if cause, ok := install.LocalCause(); ok && c.Address+c.ReplicationAddress == "" {
		fmt.Fprintf(a.Stderr, "warning: %s\nnext: %s\n", cause.Text, cause.Fix)
	}
	if d.agent != nil && d.node == nil {
		addressesOfAgent(*d.agent).warnOfCable(a, c, install.HasAddress)
	}
	steps, waits := c.moveSteps(a, d, others)
	if err := c.runSteps(ctx, a, steps); err != nil || c.DryRun {
		return err
	}
	if d.agent != nil {
		addressesOfAgent(*d.agent).explain(a.Stderr)
	}
	if c.movesNode(d) && !reachesOthers(ctx, *d.node) {
		host, _, _ := net.SplitHostPort(d.node.Advertise)
		return command.Fail(command.ExitUnavailable, "this machine is changed, and waits for the other control-plane nodes, which do not answer").
			Next("if their addresses have changed too, run on each: tarn setup --address ITS_ADDRESS --node %s", host)
	}
	if len(others) > 0 {
		fmt.Fprintln(a.Stderr, "this waits for a leader, which needs `tarn setup --address ITS_ADDRESS` on each machine whose address has changed")
	}
	if err := c.runSteps(ctx, a, waits); err != nil {
		return err
	}
	if c.movesNode(d) {
		a.nameUnmoved(ctx, d)
	}
	return (&DoctorCmd{patience: 30 * time.Second, brief: true}).Run(ctx, a)
}

// checkMove returns the addresses of --node with their ports.
func (c *SetupCmd) checkMove(d daemons) (others []string, _ error) {
	if d.agent != nil && d.agent.Offsite.Enabled && c.Address != "" {
		return nil, command.Usage("an off-site host needs no address").Next("if that of home has changed: tarn setup --node ADDRESS")
	}
	if bare, _, cut := strings.Cut(c.Address, "/"); cut {
		return nil, command.Usage("--address takes no prefix length").Next("give --address %s", bare)
	}
	for _, address := range []string{c.Address, c.ReplicationAddress} { // clients may come through a NAT
		if f := install.CheckAddress(address); address != "" && f.Level != install.OK {
			return nil, command.Fail(command.ExitRefused, "%s", f.Text).Next("give the machine that address first; `ip -brief address` lists what it has")
		}
	}
	var wrong config.Problems
	for _, node := range c.Node {
		if _, _, err := net.SplitHostPort(node); err != nil {
			node = install.Server{Address: strings.Trim(node, "[]")}.NodeAddress()
		}
		wrong.Reachable("--node", node)
		others = append(others, node)
	}
	if err := errors.Join(wrong.All...); err != nil {
		return nil, command.Usage("%w", err)
	}
	return others, nil
}

// movesNode reports whether the command changes the machine's control-plane node.
func (c *SetupCmd) movesNode(d daemons) bool {
	return d.node != nil && (c.Address != "" || len(c.Node) > 0)
}

// moveAgent returns the steps that change the agent's addresses. It updates d.agent, and needs the former d.node.
func (c *SetupCmd) moveAgent(d daemons) []step {
	if d.agent == nil || c.Address+c.ReplicationAddress+c.ClientAddress == "" {
		return nil
	}
	var node string
	if d.node != nil {
		node, _, _ = net.SplitHostPort(d.node.Advertise)
	}
	next := addressesOfAgent(*d.agent).after(c, node, func(host string) bool { return install.CheckAddress(host).Level == install.OK })
	d.agent.Advertise, d.agent.ExportHost = withHost(d.agent.Advertise, next.replication), next.clients
	return agentAddressSteps(*d.agent)
}

// moveSteps returns the steps that change and restart the daemons, and those that wait for them. It updates d.
func (c *SetupCmd) moveSteps(a *App, d daemons, others []string) (steps, waits []step) {
	var units []string
	steps = c.moveAgent(d)
	if n := d.node; c.movesNode(d) {
		if n.Advertise = withHost(n.Advertise, c.Address); len(others) > 0 {
			n.Join = others
			steps = append(steps, step{"let the node ask " + strings.Join(others, ", "), func(context.Context) error { return setJoin(others) }})
		}
		steps = append(steps, setStep(install.NodeFile, "advertise", strconv.Quote(n.Advertise)), step{"add the address to the node's certificate", func(context.Context) error { return reissue(*n) }})
		others, units, waits = append([]string{n.Advertise}, n.Join...), []string{install.NodeUnit}, []step{a.awaitUnit(install.NodeUnit, nodeLacks)}
	}
	if len(others) > 0 {
		steps = append(steps, nodesSteps(others)...)
	}
	if d.agent != nil {
		units, waits = append(units, install.AgentUnit), append(waits, a.awaitUnit(install.AgentUnit, agentLacks))
	}
	for _, unit := range units {
		steps = append(steps, step{startText(unit), func(ctx context.Context) error { return install.Start(ctx, unit) }})
	}
	return steps, waits
}

func setJoin(nodes []string) error {
	return errors.Join(install.SetKey(install.NodeFile, "bootstrap_expect", ""), install.SetKey(install.NodeFile, "join", install.List(nodes)))
}

// reissue does nothing on a node without the authority's key, whose next renewal adds the address.
func reissue(cfg controlplane.Config) error {
	ca, err := identity.LoadCA(cfg.PKIDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return install.IssueNode(ca, cfg)
}

// reachesOthers reports whether a node soon has a leader, or can at least connect to another node.
func reachesOthers(ctx context.Context, cfg controlplane.Config) bool {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	m, err := identity.LoadMaterial(cfg.PKIDir)
	for err == nil && nodeLacks(ctx) != "" {
		own, _ := askNode(ctx, m, []string{cfg.Advertise}, nil) // it may still be starting
		others := slices.DeleteFunc(append(addressesOf(own.GetMembers()), cfg.Join...), func(at string) bool { return at == cfg.Advertise })
		if slices.ContainsFunc(install.CheckNodes(ctx, others), func(f install.Finding) bool { return f.Level == install.OK }) {
			break
		}
		err = loop.Sleep(ctx, time.Second)
	}
	return ctx.Err() == nil
}

// nameUnmoved prints the settings and machines that do not follow a change of addresses by themselves.
func (a *App) nameUnmoved(ctx context.Context, d daemons) {
	api, err := a.API.Client()
	if err != nil {
		return
	}
	host, _, _ := net.SplitHostPort(d.node.Advertise)
	hosts, _ := api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{}) // the doctor reports a cluster that does not answer
	for _, h := range hosts.GetHosts() {
		if h.GetOffsite() {
			fmt.Fprintf(a.Stderr, "if off-site host %s reaches no node any more, run there: tarn setup --node %s\n", h.GetName(), host)
		} else if h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
			fmt.Fprintf(a.Stderr, "if host %s has moved too, run there: tarn setup --address ITS_ADDRESS --node %s\n", h.GetName(), host)
		}
	}
	pools, _ := api.Addresses.ListAddressPools(ctx, &tarnv1.ListNetworksRequest{})
	for _, p := range pools.GetAddressPools() {
		fmt.Fprintf(a.Stderr, "the service addresses of pool %s stay in %s; `tarn share set SHARE --address ADDRESS` gives a share one of a new pool\n", command.Printable(p.GetName()), p.GetPrefix())
	}
	fmt.Fprintln(a.Stderr, "access rules keep their addresses; `tarn access allow SHARE NETWORK` lets the clients of a new network in")
}

func withHost(address, host string) string {
	former, port, _ := net.SplitHostPort(address)
	return net.JoinHostPort(cmp.Or(host, former), port)
}
