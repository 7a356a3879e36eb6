package local

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// reclaim goes on with the replicas of a pool that was moved to new disks, or has another name. It can be repeated.
func (c *SetupCmd) reclaim(ctx context.Context, a *App) error {
	d, err := readDaemons()
	if err != nil {
		return err
	}
	pool, former := c.Reclaim, cmp.Or(c.Was, c.Reclaim)
	if err := d.checkReclaim(ctx, pool, former); err != nil {
		return err
	}
	all, err := rootcmd.PlanReclaim(ctx, *d.agent, pool, former)
	if err != nil {
		return err
	}
	if len(all) == 0 && former == pool {
		fmt.Fprintf(a.Stdout, "pool %s has no dataset with the name and the received properties of a replica; nothing is changed\n", pool)
		return nil
	}
	for _, r := range all {
		fmt.Fprintf(a.Stdout, "%s becomes a replica again, with its state of %s\n", r.Dataset, command.LocalTime(r.Newest.Creation))
	}
	if len(all) > 0 && !c.DryRun {
		if err := a.Confirm(ctx, c.Yes, "If these are outdated copies, their shares go back to those states."); err != nil {
			return err
		}
	}
	reclaim := func(ctx context.Context) error { return rootcmd.Reclaim(ctx, *d.agent, pool, former, all) }
	steps := []step{{"make the datasets of " + pool + " this host's replicas", reclaim}}
	if former == pool {
		return c.runSteps(ctx, a, steps)
	}
	return c.runStepsAndDoctor(ctx, a, []step{
		steps[0],
		{"rename pool " + former + " in " + install.AgentFile, func(context.Context) error { return install.RenamePool(install.AgentFile, former, pool) }},
		tellDeadman(), a.startAgent(), // a restart leaves the shares of the other pools served
	})
}

func (d daemons) checkReclaim(ctx context.Context, pool, former string) error {
	if d.agent == nil && d.node == nil {
		return errNotSetUp(command.ExitRefused)
	}
	if d.agent == nil {
		return errWitness()
	}
	imported, err := install.ImportedPools(ctx)
	switch {
	case err != nil:
		return err
	case !slices.Contains(imported, pool):
		return command.Fail(command.ExitNotFound, "there is no pool %s on this machine", pool).Next("`zpool list` has their names")
	case former != pool && slices.Contains(imported, former):
		return command.Fail(command.ExitRefused, "pool %s is still imported, and its shares could be written", former).
			Next("stop %s, send the last changes, run `zpool export %s`, and repeat the command", install.AgentUnit, former)
	case !slices.ContainsFunc(d.agent.Pools, func(p conf.PoolConfig) bool { return p.Name == former || p.Name == pool && p.FormerName == former }):
		return command.Fail(command.ExitNotFound, "this host has not used a pool %s", former).Next("give --was with the name that `tarn pool list` has")
	}
	return nil
}
