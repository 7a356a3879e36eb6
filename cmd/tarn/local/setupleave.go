package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"tarn/agent"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	tarnv1 "tarn/proto/tarn/v1"
)

// leave stops tarn on this machine and turns every replica back into a plain dataset. It needs neither
// a cluster nor a configuration. After a failure the command can be repeated.
func (c *SetupCmd) leave(ctx context.Context, a *App) error {
	d, _ := readDaemons() // a damaged configuration must not prevent leaving
	pools, err := d.pools(ctx)
	if err != nil {
		return err
	}
	if err := c.agreeToLeave(ctx, a, pools); err != nil {
		return err
	}
	return c.runSteps(ctx, a, []step{
		{"tell the cluster, if it answers", func(ctx context.Context) error { a.leaveCluster(ctx, d); return nil }},
		{"stop and disable tarn's units", install.StopAll},
		{"give the datasets back", func(ctx context.Context) error {
			return withDeparture(ctx, pools, func(d *agent.Departure) error {
				defer printBricks(a.Stdout, d)
				return d.Run(ctx)
			})
		}},
		{"rename the configuration to *.left; `apt purge tarn` removes the rest", retireConfig},
	})
}

// pools returns the agent's pools, or all imported pools if there is no agent configuration.
func (d daemons) pools(ctx context.Context) (names []string, err error) {
	if d.agent == nil {
		return install.ImportedPools(ctx)
	}
	for _, p := range d.agent.Pools {
		names = append(names, p.Name)
	}
	return names, nil
}

func withDeparture(ctx context.Context, pools []string, use func(*agent.Departure) error) error {
	if len(pools) == 0 {
		return nil
	}
	d, err := agent.PlanDeparture(ctx, pools)
	if err != nil {
		return command.Fail(command.ExitFailure, "%w", err).Next("import the pool, or take its [[pool]] out of %s; then repeat the command", install.AgentFile)
	}
	return errors.Join(use(d), d.Close())
}

// agreeToLeave prints the plan and asks for confirmation. It fails while programs have files open in
// the datasets.
func (c *SetupCmd) agreeToLeave(ctx context.Context, a *App, pools []string) error {
	err := withDeparture(ctx, pools, func(d *agent.Departure) error {
		printDeparture(a.Stdout, d)
		open, err := d.OpenBy(ctx)
		open = slices.DeleteFunc(open, func(by string) bool { return strings.Contains(by, "(glusterfsd) in ") }) // bricks stop with the agent
		if len(open) > 0 {
			return command.Fail(command.ExitRefused, "nothing was changed: files are open, by %s", command.Printable(strings.Join(open, ", "))).Next("stop these programs, and repeat the command")
		}
		return err
	})
	if err != nil || c.DryRun {
		return err
	}
	return a.Confirm(ctx, c.Yes, "This ends replication and NFS exports on this machine. If other servers go on with its shares, what is written here stays here.")
}

func printDeparture(w io.Writer, d *agent.Departure) {
	for _, l := range d.Datasets {
		what := "a read-only copy"
		switch {
		case l.AsBefore:
			what = "as it was"
		case l.Active:
			what = "writable"
		}
		if l.Dataset.Encrypted {
			what += "; it needs the key file that `zfs get keylocation` names, which a purge of tarn leaves in place"
		}
		if l.Name == l.Dataset.Name {
			fmt.Fprintf(w, "%s stays at %s, %s\n", l.Name, cmp.Or(l.Dataset.Mountpoint, "no path"), what)
		} else {
			fmt.Fprintf(w, "%s becomes %s again, %s\n", l.Dataset.Name, l.Name, what)
		}
	}
	for _, name := range d.Aside {
		fmt.Fprintf(w, "%s is a divergent copy, and stays as it is\n", name)
	}
}

// leaveCluster removes this machine's node from the Raft configuration, so that the other nodes keep
// their majority. A failure is only printed.
func (a *App) leaveCluster(ctx context.Context, d daemons) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	api, err := a.API.Client()
	var s *tarnv1.ClusterStatus
	if err == nil {
		s, err = a.API.Status(ctx)
	}
	if err == nil && d.node != nil && len(s.GetRaftServers()) > 1 {
		if id := certificateID(d.node.PKIDir); slices.ContainsFunc(s.GetRaftServers(), func(m *tarnv1.RaftServer) bool { return m.GetId() == id }) {
			_, err = api.Operator.RemoveRaftServer(ctx, &tarnv1.RemoveRaftServerRequest{Id: id})
		}
	}
	switch {
	case err != nil:
		fmt.Fprintln(a.Stderr, "no cluster was told; if other servers go on, `tarn status` there says what to do about this one")
	case d.agent != nil && s.GetHostsUp()+s.GetHostsDown() > 1:
		fmt.Fprintf(a.Stderr, "on the other servers: `tarn setup --leave`, or to go on without this one `tarn takeover --%s-is-off` and `tarn host remove %[1]s --yes`\n", d.agent.Name)
	}
}

func retireConfig(context.Context) error {
	var errs []error
	for _, file := range []string{install.AgentFile, install.NodeFile, install.BackupFile, install.BegunFile} {
		if install.Exists(file) {
			errs = append(errs, os.Rename(file, file+".left"))
		}
	}
	return errors.Join(errs...)
}
