package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/offsite"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/internal/display"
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
	var served []string
	if err := withDeparture(ctx, pools, func(d *rootcmd.Departure) error { served = d.Served(); return nil }); err != nil {
		return err
	}
	clone := d.findOriginal(ctx)
	ending := &tarnv1.LeaveResponse{ContinuedShareIds: served} // the shares and the node are the original's
	if clone == nil {
		ending = d.askToLeave(ctx, served)
	} else {
		fmt.Fprintf(a.Stdout, "%s\nthe cluster is not told; afterwards %s has its shares and its vote\n", clone.finding().Text, clone.name)
	}
	copies, err := c.agreeToLeave(ctx, a, d, pools, ending)
	if err != nil {
		return err
	}
	if d.agent != nil && clone == nil && !c.DryRun {
		if announcement, err := rootcmd.AnnounceDeparture(d.agent.Defaults(), ending != nil); err == nil { // otherwise the agent unmounts the datasets
			defer announcement.Close() //nolint:errcheck // the lock ends with the process
		}
	}
	bound := install.BoundUnits(ctx)
	const tell = "tell the cluster, if it answers\nit ends the shares above, and removes this machine's control-plane node unless that is the last"
	steps := []step{
		{tell, func(ctx context.Context) (err error) {
			if ending, err = d.endShares(ctx, ending, served); err == nil {
				a.leaveCluster(ctx, d, ending)
			}
			return err
		}},
		{"stop and disable tarn's units", install.StopAll},
		{"remove the NFS exports", d.removeExports},
		{"give the datasets back", func(ctx context.Context) error {
			return withDeparture(ctx, pools, func(d *rootcmd.Departure) error {
				defer printBricks(a.Stdout, d)
				d.KeepCopies(copies)
				followLateMoves(a.Stdout, d, ending)
				if err := d.Run(ctx); err != nil {
					return err
				}
				printRemains(a.Stdout, d, bound)
				return nil
			})
		}},
		{"restore the bind mounts that tarn has removed", func(context.Context) error { d.returnBinds(a); return nil }},
		{"end root's consent to backups, and rename the configuration to *.left; `" + install.Purge() + "` removes the rest", d.retire},
	}
	if clone == nil {
		return c.runSteps(ctx, a, steps)
	}
	if err := c.runSteps(ctx, a, steps[1:]); err != nil || c.DryRun {
		return err
	}
	fmt.Fprintln(a.Stderr, "next, to make this machine a new server:", joinAnew())
	return nil
}

// followLateMoves makes the datasets read-only whose shares have moved away since the plan, and says so.
func followLateMoves(w io.Writer, d *rootcmd.Departure, ended *tarnv1.LeaveResponse) {
	planned := d.Copies()
	d.Follow(ended)
	for _, l := range d.Datasets {
		if !l.Active && !planned[l.ReplicaID()] {
			fmt.Fprintf(w, "%s becomes a read-only copy, since its share has moved to another server after the plan was made\n", l.Name)
		}
	}
}

// retire ends root's consent to backups, and renames the configuration.
func (d daemons) retire(ctx context.Context) error {
	if d.agent != nil {
		if err := rootcmd.ForgetBackups(d.agent.Defaults()); err != nil {
			return err
		}
	}
	return retireConfig(ctx)
}

func (d daemons) removeExports(ctx context.Context) error {
	if d.agent == nil {
		return nil
	}
	return rootcmd.RemoveExports(ctx, *d.agent)
}

// printExports says how the NFS clients keep their access.
func (d daemons) printExports(w io.Writer, leaving *rootcmd.Departure) {
	if d.agent == nil {
		return
	}
	lines, err := leaving.PlainExports(d.agent.Defaults())
	if err != nil {
		fmt.Fprintf(w, "NFS clients lose their access, and the list of them is incomplete: %s\n", command.Printable(err.Error()))
	}
	if len(lines) > 0 {
		fmt.Fprintln(w, "NFS clients lose their access. To give it back afterwards, add these lines to /etc/exports, run `exportfs -ra`, and let them mount again:")
		fmt.Fprintf(w, "  %s\n", strings.Join(lines, "\n  "))
	}
	if len(lines) > 0 && d.agent.Export.Server != conf.ExportKernel {
		fmt.Fprintln(w, "Only the kernel's server reads that file: `apt install nfs-kernel-server`. NFS-Ganesha needs an EXPORT block for each line.")
	}
}

// returnBinds only warns of a failure, which must not prevent leaving.
func (d daemons) returnBinds(a *App) {
	if d.agent == nil {
		return
	}
	if err := rootcmd.ReturnBinds(d.agent.Defaults()); err != nil {
		a.Warn("not all bind mounts are back: " + err.Error())
	}
}

// askToLeave returns the cluster's plan for this host's shares, or nil if there is none.
func (d daemons) askToLeave(ctx context.Context, served []string) *tarnv1.LeaveResponse {
	if d.agent == nil || d.agent.Offsite.Enabled {
		return nil
	}
	plan, _ := hostparts.Leave(ctx, d.agent.Defaults(), served, true) // leaving needs no cluster, and the plan says what that means
	return plan
}

// endShares carries out the cluster's plan, if there is one. The agent ends the shares as it stops;
// the call here is for one that was not running, and for the answer.
func (d daemons) endShares(ctx context.Context, plan *tarnv1.LeaveResponse, served []string) (*tarnv1.LeaveResponse, error) {
	if plan == nil {
		return nil, nil
	}
	if err := install.Systemctl(ctx, "stop", install.AgentUnit); err != nil {
		return nil, err
	}
	ended, err := hostparts.Leave(ctx, d.agent.Defaults(), served, false)
	if err != nil {
		return nil, command.Fail(command.ExitCode(err), "the cluster may not have ended this host's shares: %w", err).
			Next("repeat the command; or stay, with `systemctl start %s`", install.AgentUnit)
	}
	return ended, install.StopHelpers(ctx) // before the lease ends, which the dead-man would answer with a fence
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

func withDeparture(ctx context.Context, pools []string, use func(*rootcmd.Departure) error) error {
	if len(pools) == 0 {
		return nil
	}
	d, err := rootcmd.PlanDeparture(ctx, pools)
	if err != nil {
		return command.Fail(command.ExitFailure, "%w", err).Next("import the pool, or take its [[pool]] out of %s; then repeat the command", install.AgentFile)
	}
	return errors.Join(use(d), d.Close())
}

// agreeToLeave prints the plan and asks for confirmation. It fails while programs have files open in
// the datasets. copies are the replicas that the plan makes read-only.
func (c *SetupCmd) agreeToLeave(ctx context.Context, a *App, own daemons, pools []string, ending *tarnv1.LeaveResponse) (copies map[string]bool, err error) {
	err = withDeparture(ctx, pools, func(d *rootcmd.Departure) error {
		d.Follow(ending)
		copies = d.Copies()
		printDeparture(a.Stdout, d)
		printEnding(a.Stdout, d, ending)
		own.printExports(a.Stdout, d)
		open, err := d.OpenBy(ctx)
		open = slices.DeleteFunc(open, func(by string) bool { return strings.Contains(by, "(glusterfsd) in ") }) // bricks stop with the agent
		if len(open) > 0 {
			return command.Fail(command.ExitRefused, "nothing was changed: datasets are in use, by %s", command.Printable(strings.Join(open, ", "))).Next("stop these programs, and repeat the command")
		}
		return err
	})
	if err != nil || c.DryRun {
		return copies, err
	}
	return copies, a.Confirm(ctx, c.Yes, "This ends replication and NFS exports on this machine.")
}

func printDeparture(w io.Writer, d *rootcmd.Departure) {
	for _, l := range d.Datasets {
		if l.OfBackup() {
			fmt.Fprintf(w, "%s belongs to a backup, and only loses tarn's properties\n", l.Name)
			continue
		}
		what := "a read-only copy"
		switch {
		case l.AsBefore:
			what = "as it was"
		case l.Active:
			what = "writable"
		}
		if l.Closed {
			what += fmt.Sprintf("; it is not mounted, since this host could not set the share's permission properties. "+
				"To mount it anyway: zfs set canmount=on %s && zfs mount %[1]s", display.ShellWord(l.Name))
		}
		if l.LosesExports() {
			what += "; its sharenfs and sharesmb stay off"
		}
		if strings.HasPrefix(l.Dataset.KeyLocation, "file://") {
			what += "; it needs the key file that `zfs get keylocation` names, which a purge of tarn leaves in place"
		} else if l.Dataset.Encrypted {
			what += "; it needs `zfs load-key` after each boot"
		}
		if l.Name == l.Dataset.Name {
			fmt.Fprintf(w, "%s stays at %s, %s\n", l.Name, cmp.Or(l.Dataset.Mountpoint, "no path"), what)
		} else {
			fmt.Fprintf(w, "%s becomes %s again, %s\n", l.Dataset.Name, l.Name, what)
		}
	}
	for _, offer := range d.Offers {
		fmt.Fprintf(w, "the offer %s becomes %s again, as it was\n", offer.Name, offsite.FormerName(offer))
	}
	for _, name := range d.Aside {
		fmt.Fprintf(w, "%s is a divergent copy, and stays as it is\n", name)
	}
}

// printRemains prints the things that leaving does not remove, and how to remove them.
func printRemains(w io.Writer, d *rootcmd.Departure, bound []string) {
	for _, err := range d.Unmounted {
		fmt.Fprintf(w, "not mounted: %s\n", command.Printable(err.Error()))
	}
	if len(bound) > 0 {
		fmt.Fprintf(w, "remaining: the units that are bound to shares, which no longer start: %s\n", command.Printable(strings.Join(bound, ", ")))
		fmt.Fprintln(w, "  take tarn-share@ out of their files, which `systemctl cat UNIT` shows, and enable them again")
	}
	for _, base := range d.Bases() {
		pool := path.Dir(base)
		fmt.Fprintf(w, "remaining: %s, with the shares that tarn created and the divergent copies. Look at them with `zfs list -r %[1]s` before you destroy it\n", display.ShellWord(base))
		fmt.Fprintf(w, "remaining: tarn's snapshots, which another tool can go on from. Once the divergent copies are destroyed, this destroys them:\n  zfs list -H -r -t snapshot -o name %s | grep -E '@tarn([.]|-final-)' | xargs -r -d '\\n' -n 1 zfs destroy\n", display.ShellWord(pool))
	}
}

// printEnding prints the fate of the shares that are active on this host.
func printEnding(w io.Writer, d *rootcmd.Departure, ending *tarnv1.LeaveResponse) {
	backups := map[string]bool{}
	for _, l := range d.Datasets {
		backups[l.ShareID()] = l.OfBackup()
	}
	if ending == nil && slices.ContainsFunc(d.Served(), func(id string) bool { return !backups[id] }) {
		fmt.Fprintln(w, "no cluster can end this host's shares: if another server takes one over, both take writes, and what is written here stays here")
	}
	for _, s := range ending.GetShares() {
		fmt.Fprintf(w, "share %s ends in the cluster", command.Printable(cmp.Or(s.GetName(), s.GetId())))
		if s.GetCopyReplicaId() != "" && backups[s.GetId()] {
			fmt.Fprint(w, ", and its copies stay as they are; `tarn recover` can still bring them back")
		} else if s.GetCopyReplicaId() != "" {
			fmt.Fprintf(w, ", and its copies stay as they are, unmounted; to go on with it elsewhere, first run `tarn promote %s`", display.ShellWord(cmp.Or(s.GetName(), s.GetId())))
		}
		fmt.Fprintln(w)
	}
}

// leaveCluster removes this machine's node from the Raft configuration, so that the other nodes keep
// their majority. A failure is only printed.
func (a *App) leaveCluster(ctx context.Context, d daemons, ended *tarnv1.LeaveResponse) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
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
	case ended != nil && (err != nil || s.GetHostsUp()+s.GetHostsDown() > 1):
		fmt.Fprintf(a.Stderr, "on the other servers: `tarn setup --leave`, or to go on without this one `tarn host remove %s --yes`; `tarn host orphans list` has the copies of its shares\n", d.agent.Name)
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
