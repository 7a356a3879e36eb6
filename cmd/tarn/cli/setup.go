package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"tarn/cmd/tarn/install"
	"tarn/controlplane/identity"
)

type setupCmd struct {
	yesFlag
	Pool          []string `xor:"storage" help:"ZFS pool for shares and copies; repeatable. On a server that is set up: add it." placeholder:"POOL"`
	Witness       bool     `xor:"storage" help:"With --join: a control-plane node without storage."`
	Join          string   `xor:"mode" help:"Join the cluster that printed this token; - reads it from standard input." placeholder:"TOKEN"`
	Rejoin        string   `xor:"mode" help:"Come back after a long time off, a new installation, or a restore elsewhere." placeholder:"TOKEN"`
	Invite        bool     `xor:"mode" help:"Print the command for the next machine."`
	Leave         bool     `xor:"mode" help:"End tarn on this machine, and give every dataset back under its name; copies become read-only. It needs no cluster."`
	Returning     string   `help:"With --invite: the host that comes back." placeholder:"HOST"`
	Lost          string   `help:"With --invite, after a takeover: this server will never run again as it is." placeholder:"NAME"`
	Name          string   `help:"Name of this server; its host name if left out."`
	Address       string   `help:"Address under which others reach it; found if left out. On a machine that is set up: change it."`
	Zone          string   `help:"Its availability zone; its name if left out."`
	NFS           string   `name:"nfs" help:"NFS server: kernel, ganesha or none; what is installed if left out." enum:"kernel,ganesha,none," default:""`
	Cluster       string   `help:"Name of a new cluster." default:"tarn"`
	Interface     string   `xor:"mode" help:"On a server that is set up: allow service addresses on this network interface." placeholder:"NAME"`
	Tag           []string `help:"With --interface: the name of an address pool, or a subnet's tag; repeatable."`
	ShareNetworks bool     `help:"With --interface: allow share servers, too, on any VLAN."`
	DryRun        bool     `help:"Check the machine and print what would be done."`
}

// step is one change of this machine.
type step struct {
	text string
	do   func(context.Context) error
}

func (c *setupCmd) Run(ctx context.Context, a *app) error {
	if c.Invite || c.Returning != "" || c.Lost != "" {
		if c.DryRun || !c.Invite {
			return usage("--invite has no dry run, and --returning and --lost need it")
		}
		return c.invite(ctx, a)
	}
	invitation, err := c.invitation(a)
	if err = cmp.Or(err, needRoot()); err != nil {
		return err
	}
	a.Config = install.ClientFile
	switch {
	case c.Leave:
		return c.leave(ctx, a)
	case c.Interface != "" || len(c.Tag) > 0 || c.ShareNetworks:
		return c.addInterface(ctx, a)
	case !install.IsSetUp():
		return c.install(ctx, a, invitation)
	case c.Rejoin != "":
		return c.rejoin(ctx, a, invitation)
	case c.Address != "" && len(c.Pool) == 0 && c.Join == "":
		return c.move(ctx, a)
	}
	if steps, err := c.newPools(ctx, a); err != nil || len(steps) > 0 {
		if err != nil {
			return err
		}
		return c.carryOut(ctx, a, steps)
	}
	fmt.Fprintf(a.stderr, "this machine is set up, by the files in %s; nothing is changed. `tarn setup --invite` adds another\n", install.ConfigDir)
	return (&doctorCmd{}).Run(ctx, a)
}

// invitation is zero for a machine that founds a cluster.
func (c *setupCmd) invitation(a *app) (i install.Invitation, err error) {
	text := cmp.Or(c.Join, c.Rejoin)
	if text == "" {
		return i, nil
	}
	if text == "-" {
		if text, err = a.readSecret(text); err != nil {
			return i, err
		}
	}
	if i, err = install.ParseInvitation(text); err != nil {
		return i, usage("%w", err).next(inviteHint)
	}
	return i, nil
}

const inviteHint = "`tarn setup --invite` on a server of the cluster prints a new one"

// serverName matches what can stand in a flag, a zone and a file.
var serverName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

// server is what the flags and the machine say.
func (c *setupCmd) server(ctx context.Context, i install.Invitation) (install.Server, error) {
	host, _ := os.Hostname() // without one --name is asked for
	host, _, _ = strings.Cut(host, ".")
	s := install.Server{
		Name: cmp.Or(i.Returning, c.Name, host), Pools: slices.Compact(slices.Sorted(slices.Values(c.Pool))), Join: i.Addresses, Node: i.Host == "" || i.Node != "",
		Address: cmp.Or(c.Address, install.FindAddress(ctx, i.Addresses)), NFS: cmp.Or(c.NFS, install.FindNFS()),
	}
	switch s.Zone = cmp.Or(c.Zone, s.Name); {
	case len(c.Pool) == 0 && !c.Witness:
		return s, usage("which pool?").next("give --pool with a name of `zpool list`, or --witness on a machine without storage")
	case c.Witness && i.Node == "":
		return s, usage("a witness joins a cluster that has fewer than four control-plane nodes").next("`tarn setup --invite` there prints the command")
	case !serverName.MatchString(s.Name) || !serverName.MatchString(s.Zone):
		return s, usage("name %q and zone %q may have up to 63 letters, digits, '.', '_' and '-'", s.Name, s.Zone).next("give --name")
	case !identity.ValidCluster(c.Cluster):
		return s, usage("--cluster may have lower-case letters, digits, dots and hyphens")
	}
	return s, nil
}

// install sets up a new machine. After a failure the same command goes on.
func (c *setupCmd) install(ctx context.Context, a *app, i install.Invitation) error {
	s, err := c.server(ctx, i)
	if err != nil {
		return err
	}
	found := s.Check(ctx)
	wrong := len(problemsOf(found)) > 0
	if wrong || c.DryRun { // else the doctor says it at the end
		writeFindings(a.stderr, found)
	}
	if wrong {
		return fail(exitRefused, "nothing was changed").next("mend the problems above, and repeat the command")
	}
	steps, err := (&installation{app: a, server: s, invitation: i, cluster: c.Cluster}).steps(ctx)
	if err != nil {
		return err
	}
	if err := c.carryOut(ctx, a, steps); err != nil || c.DryRun || !s.Node || len(i.Addresses) > 1 {
		return err
	}
	return a.printInvitation(ctx, "")
}

// carryOut takes the steps, and ends with the doctor.
func (c *setupCmd) carryOut(ctx context.Context, a *app, steps []step) error {
	if err := c.takeSteps(ctx, a, steps); err != nil || c.DryRun {
		return err
	}
	return (&doctorCmd{}).Run(ctx, a)
}

func (c *setupCmd) takeSteps(ctx context.Context, a *app, steps []step) error {
	for _, s := range steps {
		if c.DryRun {
			fmt.Fprintln(a.stdout, "would", strings.ReplaceAll(strings.TrimSpace(s.text), "\n", "\n    "))
			continue
		}
		first, _, _ := strings.Cut(s.text, "\n")
		fmt.Fprintln(a.stderr, "==", first)
		if err := s.do(ctx); err != nil {
			return fail(exitCode(err), "%w", err).next("%s", cmp.Or(a.nextStep(err), "`tarn doctor` looks for the cause; then repeat the command"))
		}
	}
	return nil
}
