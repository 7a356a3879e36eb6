package local

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane/identity"
	"tarn/internal/machine"
	tarnv1 "tarn/proto/tarn/v1"
)

// invite prints the setup command for another machine. After a takeover it refuses until the excluded
// server is back, unless --returning or --lost is given.
func (c *SetupCmd) invite(ctx context.Context, a *App) error {
	api, err := a.API.Client()
	if err != nil {
		return err
	}
	s, err := a.API.Status(ctx)
	switch other := s.GetNode().GetOther(); {
	case command.ExitCode(err) == command.ExitUnavailable && c.Returning != "":
		return command.Fail(command.ExitUnavailable, "a token needs a leader: %w", err).
			Next("if %s is one of two servers and was installed anew, run `tarn takeover --%[1]s-is-off`, and then repeat this command", c.Returning)
	case err == nil && c.Lost != "" && other.GetSaidOffAt() == nil:
		err = a.checkGivenUp(c.Lost, other.GetName())
	case other.GetSaidOffAt() == nil || c.Returning != "" || c.Offsite:
	case strings.EqualFold(c.Lost, other.GetName()):
		if _, err = api.Operator.RemoveRaftServer(ctx, &tarnv1.RemoveRaftServerRequest{Id: other.GetId()}); err == nil {
			fmt.Fprintf(a.Stderr, "the control-plane node of %s is removed from the cluster\n", other.GetName())
		}
	default:
		return command.Fail(command.ExitRefused, "no other server can join before %s is back", other.GetName()).
			Next("if it will never run again as it is, add --lost %s; if it was installed anew, --returning %[1]s", other.GetName())
	}
	if err != nil {
		return err
	}
	return a.printInvitation(ctx, invitee{returning: c.Returning, offsite: c.Offsite, storageOnly: c.StorageOnly, withNode: c.WithNode})
}

// checkGivenUp answers --lost while no server is awaited, as when the command is repeated. other is the second of two servers.
func (a *App) checkGivenUp(lost, other string) error {
	if strings.EqualFold(lost, other) {
		return command.Usage("--lost %s: no takeover has declared that server off", lost).
			Next("leave --lost out; or make sure that it is off, and run `tarn takeover --%s-is-off` first", other)
	}
	fmt.Fprintf(a.Stderr, "warning: --lost %s changes nothing, since this server awaits no other after a takeover\n", lost)
	return nil
}

// invitee is the machine that a token is for. The zero value is a new server.
type invitee struct {
	// returning is the name of a host that the cluster knows.
	returning                      string
	offsite, storageOnly, withNode bool
}

// invite creates the join tokens for another machine. It includes a token for a control-plane node
// unless four nodes are running: a fourth is allowed so that it can replace one of three.
func (a *App) invite(ctx context.Context, to invitee) (i install.Invitation, err error) {
	api, err := a.API.Client()
	if err != nil {
		return i, err
	}
	s, err := a.API.Status(ctx)
	if err != nil {
		return i, err
	}
	i = install.Invitation{Addresses: addressesOf(s.GetRaftServers()), Offsite: to.offsite}
	if to.returning != "" {
		h, _ := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: to.returning}) // the token's refusal names an unknown host
		i.Returning, i.Offsite = h.GetName(), to.offsite || h.GetOffsite()
		to.storageOnly = to.storageOnly || !to.withNode && !hasNode(s, h)
	}
	full := len(slices.DeleteFunc(slices.Clone(s.GetRaftServers()), isSilent)) >= 4
	if to.withNode && (full || i.Offsite) {
		return i, command.Usage("--with-node: an off-site host gets no control-plane node, nor does any host while four are running").
			Next("leave --with-node out")
	}
	role := identity.RoleAgent
	if i.Offsite {
		role = identity.RoleOffsite
	}
	host, err := api.Operator.CreateJoinToken(ctx, &tarnv1.CreateJoinTokenRequest{Role: string(role), NodeId: to.returning})
	i.Host = host.GetToken()
	if err != nil || full || i.Offsite || to.storageOnly {
		return i, err
	}
	node, err := api.Operator.CreateJoinToken(ctx, &tarnv1.CreateJoinTokenRequest{Role: "control"})
	i.Node = node.GetToken()
	return i, err
}

// hasNode reports whether a host shares its machine with a control-plane node, and so has the authority's key.
func hasNode(s *tarnv1.ClusterStatus, h *tarnv1.Host) bool {
	return slices.ContainsFunc(append(addressesOf(s.GetRaftServers()), s.GetNode().GetOther().GetAddress()), func(node string) bool {
		at, _, _ := net.SplitHostPort(node)
		return slices.Contains(machine.Addresses(h), at)
	})
}

// reinstallFlags returns the flags with which a host that was installed anew gets its former settings.
func (a *App) reinstallFlags(ctx context.Context, name string) (flags string) {
	api, _ := a.API.Client() // the invitation has just used it
	h, _ := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: name})
	for _, p := range h.GetPools() {
		flags += " --pool " + p.GetName()
	}
	if len(h.GetPools()) > 0 && h.GetPools()[0].GetReplicationDomain() != "main" {
		flags += " --domain " + h.GetPools()[0].GetReplicationDomain()
	}
	if h.GetAvailabilityZone() != h.GetName() {
		flags += " --zone " + h.GetAvailabilityZone()
	}
	return cmp.Or(flags, " --pool POOL")
}

func isSilent(s *tarnv1.RaftServer) bool {
	return !s.GetLeader() && (s.GetLastContact() == nil || s.GetLastContact().AsDuration() > 10*time.Second)
}

func (a *App) printInvitation(ctx context.Context, to invitee) error {
	i, err := a.invite(ctx, to)
	if err != nil {
		return err
	}
	storage := "POOL"
	if own, err := conf.Load(install.AgentFile); err == nil {
		storage = own.Pools[0].Name
		if own.Writable.Engine != "" {
			storage += " --writable"
		}
	}
	const secret = "within an hour; keep the token secret"
	switch {
	case to.returning != "":
		a.PrintResult(i.Text(), "\nOn %s, %s. Add%s if it was installed anew:\n  tarn setup --rejoin %s", i.Returning, secret, a.reinstallFlags(ctx, i.Returning), i.Text())
		if i.Node == "" && !i.Offsite && !to.storageOnly && !to.withNode {
			fmt.Fprintln(a.Stderr, "A new installation gets no control-plane node with this token; --with-node adds that.")
		}
	case to.offsite:
		a.PrintResult(i.Text(), "\nOn the off-site host, which has to reach %s and port 7410 of each server, %s:\n  tarn setup --join %s --pool POOL", strings.Join(i.Addresses, ", "), secret, i.Text())
	case i.Node != "" && len(i.Addresses) == 2:
		a.PrintResult(i.Text(), "\nFor automatic failover, on any third machine, %s. A server takes --pool in place of --witness:\n  tarn setup --join %s --witness", secret, i.Text())
	default:
		a.PrintResult(i.Text(), "\nOn the next server, %s:\n  tarn setup --join %s --pool %s", secret, i.Text(), storage)
	}
	return nil
}
