package local

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// SetupCmd is `tarn setup`, which installs or changes tarn on this machine.
type SetupCmd struct {
	command.YesFlag
	Pool               []string      `xor:"storage" help:"ZFS pool for shares and copies; repeatable. On a server that is already set up, adds the pool." placeholder:"POOL"`
	Witness            bool          `xor:"storage" help:"With --join or --new-cluster: run only a control-plane node, without storage."`
	Join               string        `xor:"mode" help:"Join the cluster that printed this token; - reads it from standard input." placeholder:"TOKEN"`
	NewCluster         bool          `xor:"mode" help:"Found a cluster. With --pool, that is the default."`
	Rejoin             string        `xor:"mode" help:"Rejoin the cluster with this token, after a long outage, a reinstallation, or a restore on another machine." placeholder:"TOKEN"`
	Invite             bool          `xor:"mode" help:"Print the setup command for the next machine."`
	StorageOnly        bool          `help:"With --invite: for a storage host that gets no control-plane node, and so not the key of the certificate authority."`
	Offsite            bool          `help:"With --invite: for a host that only keeps copies, may be away or behind NAT, and gets no rights. With --join: refuse any other token."`
	Leave              bool          `xor:"mode" help:"Stop tarn on this machine and give every dataset its original name back. Copies become read-only. Needs no cluster."`
	Reclaim            string        `xor:"mode" help:"Go on with the replicas on this pool, after zfs send -R has moved it to new disks or it has got another name." placeholder:"POOL"`
	Was                string        `help:"With --reclaim: the name that the pool had." placeholder:"POOL"`
	Returning          string        `help:"With --invite: the existing host that will rejoin." placeholder:"HOST"`
	WithNode           bool          `help:"With --returning: also for a control-plane node, although the host has none now."`
	Lost               string        `help:"With --invite, after a takeover: declare that this server will never run again with its old state." placeholder:"NAME"`
	Name               string        `help:"Name of this server. Defaults to its host name."`
	Address            string        `help:"Address at which other machines reach this server. Detected by default. On a server that is already set up, changes the address."`
	ReplicationAddress string        `help:"Address at which other hosts copy from this one, as on a direct cable. Defaults to --address. Works on a server that is already set up, too." placeholder:"ADDRESS"`
	ClientAddress      string        `help:"Name or address from which NFS clients mount. Defaults to --address. Works on a server that is already set up, too." placeholder:"ADDRESS"`
	Node               []string      `help:"On a machine that is already set up: the new address of another one that has a control-plane node; repeatable." placeholder:"ADDRESS"`
	DNSName            []string      `name:"dns-name" help:"A DNS name at which programs reach any control-plane node; repeatable. Works on a server that is already set up, too." placeholder:"NAME"`
	Zone               string        `help:"Availability zone of this server. Defaults to its name."`
	Domain             string        `help:"Replication domain of the new pools; all replicas of a share are in one. Defaults to that of the first pool of this server, or to main."`
	NFS                string        `name:"nfs" help:"NFS server: kernel, ganesha or none. Defaults to the installed one." enum:"kernel,ganesha,none," default:""`
	Cluster            string        `help:"Name of a new cluster. Defaults to tarn."`
	Interface          string        `xor:"mode" help:"On a server that is already set up: allow service addresses on this network interface." placeholder:"NAME"`
	Tag                []string      `help:"With --interface: the name of an address pool, or a subnet's tag; repeatable."`
	ShareNetworks      bool          `help:"With --interface: also allow share servers, on any VLAN."`
	Writable           bool          `help:"Also serve shares of the replication type writable (experimental; needs GlusterFS and NFS-Ganesha). Works on a server that is already set up, too."`
	Gossip             bool          `xor:"gossip" help:"Take part in the gossip ring. That is the default of a new cluster, and of a machine that joins one with a ring. Works on a machine that is already set up, too."`
	NoGossip           bool          `xor:"gossip" help:"Stay out of the gossip ring; a new cluster gets none. Works on a machine that is already set up, too."`
	LeaseRenew         time.Duration `help:"For a new cluster: the time between two renewals of a host's leases, from 1s to 5s. Defaults to 2s; give 5s for more than 100 hosts." placeholder:"DURATION"`
	DryRun             bool          `help:"Check the machine and print the steps, and change nothing."`
}

// step is one change to this machine: its description, and the function that makes it. Only a dry run prints more
// than the first line.
type step struct {
	text string
	do   func(context.Context) error
}

// Run selects the mode from the flags and from the machine's state, and carries it out.
func (c *SetupCmd) Run(ctx context.Context, a *App) error {
	if err := c.checkFlags(); err != nil {
		return err
	}
	if c.Invite {
		return c.invite(ctx, a)
	}
	invitation, err := c.invitation(a)
	if err = cmp.Or(err, needRoot()); err != nil {
		return err
	}
	if a.Config != a.Env["TARN_CONFIG"] && a.Config != install.ClientFile {
		a.Warn("--config has no effect without --invite: setup works on this machine, with " + install.ClientFile)
	}
	a.Config = install.ClientFile
	if c.Leave {
		return c.leave(ctx, a)
	}
	if err := refuseClone(ctx); err != nil {
		return err
	}
	switch {
	case c.Reclaim != "":
		return c.reclaim(ctx, a)
	case c.Interface != "":
		return c.addInterface(ctx, a)
	case !install.IsSetUp():
		return c.install(ctx, a, invitation)
	}
	return c.change(ctx, a, invitation)
}

// change carries the command out on a machine that is set up.
func (c *SetupCmd) change(ctx context.Context, a *App, invitation install.Invitation) error {
	d, err := readDaemons()
	if err != nil {
		return err
	}
	if err := c.checkPresent(d, invitation); err != nil {
		return err
	}
	if d.agent == nil {
		c.warnOfStorageFlags(a)
	}
	switch steps, err := c.gossipSteps(ctx, a, d); {
	case err != nil:
		return err
	case len(steps) > 0:
		return c.runStepsAndDoctor(ctx, a, steps)
	case c.Rejoin != "":
		return c.rejoin(ctx, a, invitation)
	case c.Writable:
		return c.addWritable(ctx, a)
	case c.setsNames():
		return c.setNames(ctx, a)
	case c.moves():
		return c.move(ctx, a)
	}
	steps, err := c.newPools(ctx, a)
	switch {
	case err != nil:
		return err
	case len(steps) > 0:
		return c.runStepsAndDoctor(ctx, a, steps)
	case c.Join != "" && d.agent != nil && d.agent.Offsite.Enabled && checkContact(*d.agent).Level == install.Problem:
		return c.rejoin(ctx, a, invitation)
	}
	fmt.Fprintf(a.Stderr, "this machine is set up like that already, by the files in %s; nothing is changed\n", install.ConfigDir)
	if d.node != nil {
		fmt.Fprintln(a.Stderr, "`tarn setup --invite` adds another machine")
	}
	return (&DoctorCmd{brief: true}).Run(ctx, a)
}

// invitation parses the token of --join or --rejoin. It returns the zero value if this machine founds
// a new cluster.
func (c *SetupCmd) invitation(a *App) (i install.Invitation, err error) {
	text := cmp.Or(c.Join, c.Rejoin)
	if text == "" {
		return i, nil
	}
	if text == "-" {
		if text, err = a.ReadSecret(text); err != nil {
			return i, err
		}
	}
	if i, err = install.ParseInvitation(text); err != nil {
		return i, command.Usage("%w", err).Next(inviteHint)
	}
	return i, c.checkToken(i)
}

const inviteHint = "`tarn setup --invite` on a server of the cluster prints a new one"

// serverName matches names that are safe in a flag, as a zone name and in a configuration file.
var serverName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

// server returns the validated settings of this server, from the flags, the invitation and the
// machine's defaults.
func (c *SetupCmd) server(ctx context.Context, i install.Invitation) (install.Server, error) {
	host, _ := os.Hostname() // an empty name fails below, with the hint to give --name
	host, _, _ = strings.Cut(host, ".")
	s := install.Server{
		Name:     cmp.Or(i.Returning, c.Name, host),
		Address:  cmp.Or(c.Address, install.FindAddress(ctx, i.Addresses)),
		Pools:    slices.Compact(slices.Sorted(slices.Values(c.Pool))),
		Domain:   c.Domain,
		NFS:      cmp.Or(c.NFS, install.FindNFS()),
		Join:     i.Addresses,
		Node:     i.Host == "" || i.Node != "",
		DNSNames: c.DNSName,
		Writable: c.Writable,
		Gossip:   !c.NoGossip && !i.Offsite,
		Lease:    install.NewLeases(c.LeaseRenew),

		ReplicationAddress: c.ReplicationAddress,
		ClientAddress:      c.ClientAddress,
	}
	if s.Offsite = i.Offsite; s.Offsite {
		s.NFS = "none"
	}
	switch s.Zone = cmp.Or(c.Zone, s.Name); {
	case len(c.Node) > 0:
		return s, command.Usage("--node goes with a machine that is set up")
	case len(c.Pool) == 0 && !c.Witness:
		return s, command.Usage("which pool?").Next("give --pool with a name of `zpool list`, or --witness on a machine without storage")
	case c.Witness && i.Node == "" && !c.NewCluster:
		return s, command.Usage("a witness joins a cluster that has fewer than four control-plane nodes").Next("`tarn setup --invite` there prints the command")
	case len(c.DNSName) > 0 && !s.Node:
		return s, command.Usage("this machine gets no control-plane node, so it needs no DNS name").Next("leave --dns-name out")
	case !serverName.MatchString(s.Name) || !serverName.MatchString(s.Zone):
		return s, command.Usage("name %q and zone %q may have up to 63 letters, digits, '.', '_' and '-'", s.Name, s.Zone).Next("give --name")
	}
	return s, nil
}

// install sets up a new machine. After a failure, repeating the command resumes the installation.
func (c *SetupCmd) install(ctx context.Context, a *App, i install.Invitation) error {
	s, err := c.server(ctx, i)
	if err != nil {
		return err
	}
	if c.Witness {
		c.warnOfStorageFlags(a)
	}
	if err := c.refuseOnProblems(a, s.Check(ctx)); err != nil {
		return err
	}
	steps, err := (&installation{App: a, server: s, invitation: i, cluster: cmp.Or(c.Cluster, "tarn"), wantsGossip: c.Gossip}).steps(ctx)
	if err != nil {
		return err
	}
	if err := c.runStepsAndDoctor(ctx, a, steps); err != nil || c.DryRun {
		return err
	}
	hostAddresses{cmp.Or(s.ReplicationAddress, s.Address), cmp.Or(s.ClientAddress, s.Address)}.explain(a.Stderr)
	if s.Offsite {
		fmt.Fprintf(a.Stderr, "\nAt home, keep a copy of %s in a safe place, and give this host its copies:\n  tarn replicate DATASET --to %s\n"+
			"Here, to get a mail when home is silent or orders a deletion:\n  tarn offsite notify 'smtp://USER:PASSWORD@MAILSERVER?to=ADDRESS'\n", install.NodePKI, s.Name)
	}
	if !s.Node {
		return nil
	}
	if len(i.Addresses) <= 1 {
		if err := a.printInvitation(ctx, invitee{}); err != nil {
			return err
		}
	}
	writeFindings(a.Stderr, a.checkWhoIsTold(ctx))
	return nil
}

// refuseOnProblems returns an error if the checks before a change have found a problem.
func (c *SetupCmd) refuseOnProblems(a *App, found []install.Finding) error {
	wrong := len(problemsOf(found)) > 0
	if wrong || c.DryRun { // otherwise the doctor prints the findings at the end
		writeFindings(a.Stderr, found)
	}
	if wrong {
		return command.Fail(command.ExitRefused, "nothing was changed").Next("mend the problems above, and repeat the command")
	}
	return nil
}

// runStepsAndDoctor runs the steps and then, unless this is a dry run, the doctor. The other nodes may take
// some seconds to notice that this one is back.
func (c *SetupCmd) runStepsAndDoctor(ctx context.Context, a *App, steps []step) error {
	if err := c.runSteps(ctx, a, steps); err != nil || c.DryRun {
		return err
	}
	return (&DoctorCmd{patience: 30 * time.Second, brief: true}).Run(ctx, a)
}

func (c *SetupCmd) runSteps(ctx context.Context, a *App, steps []step) error {
	for _, s := range steps {
		if c.DryRun {
			fmt.Fprintln(a.Stdout, "would", strings.ReplaceAll(strings.TrimSpace(s.text), "\n", "\n    "))
			continue
		}
		first, _, _ := strings.Cut(s.text, "\n")
		fmt.Fprintln(a.Stderr, "==", first)
		if err := s.do(ctx); err != nil {
			return command.Fail(command.ExitCode(err), "%w", err).Next("%s", cmp.Or(a.API.NextStep(err), "`tarn doctor` looks for the cause; then repeat the command"))
		}
	}
	return nil
}
