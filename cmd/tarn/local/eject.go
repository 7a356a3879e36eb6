package local

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"tarn/agent/conf"
	"tarn/agent/offsite"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
)

// PoolEjectCmd is `tarn pool eject`.
type PoolEjectCmd struct {
	Pool   string `arg:"" help:"Name of a pool of this host that has only off-site or local copies."`
	Now    bool   `help:"Only finish the running transfers, and do not bring the local copies up to date first." xor:"now"`
	Strict bool   `help:"Exit with code 5 if the pool was exported without the newest states. An off-site host first waits for them, as tarn offsite wait does." xor:"now"`
}

// offsitePatience is how long --strict waits for the turn of an off-site host's copies.
const offsitePatience = 12 * time.Hour

// Run brings the pool up to date, waits for its transfers, and exports it.
func (c *PoolEjectCmd) Run(ctx context.Context, a *App) error {
	d, err := readDaemons()
	if err = cmp.Or(needRoot(), err); err != nil {
		return err
	}
	if d.agent == nil || !slices.ContainsFunc(d.agent.Pools, func(p conf.PoolConfig) bool { return p.Name == c.Pool }) {
		return command.Fail(command.ExitNotFound, "tarn has no pool %s on this host", c.Pool).Next("`tarn doctor` lists its pools")
	}
	if err := withDeparture(ctx, []string{c.Pool}, c.checkIdle); err != nil {
		return err
	}
	current, moment := false, "its copies may be behind: it has the states that arrived before this command"
	if !c.Now && (c.Strict || !d.agent.Offsite.Enabled) {
		current, moment = c.catchUp(ctx, a, d.agent)
	}
	lock, err := offsite.LockPool(ctx, d.agent.PaceDir(), c.Pool, func() {
		fmt.Fprintln(a.Stderr, "waiting for the transfers to the pool; `tarn replica list` on a server shows how far they are")
	})
	if err != nil {
		return err
	}
	defer lock.Close() //nolint:errcheck // it was not written
	if err := rootcmd.UncoverPool(*d.agent, c.Pool); err != nil {
		return command.Fail(command.ExitFailure, "%w", err).Next("`findmnt -S tarn-not-mounted` lists the mounts to remove")
	}
	if err := install.ExportPool(ctx, c.Pool); err != nil {
		return command.Fail(command.ExitFailure, "%w", err).Next("`zpool list` shows whether it is imported, and `zfs mount` which of its datasets are mounted")
	}
	fmt.Fprintf(a.Stderr, "pool %s is exported, and its disks can be taken out; after `zpool import %[1]s` it goes on by itself\n%s\n", c.Pool, moment)
	if !c.Strict || current {
		return nil
	}
	late := command.Fail(command.ExitUnavailable, "pool %s was not brought up to date", c.Pool)
	if d.agent.Offsite.Enabled {
		return late.Next("after `zpool import %s`, `tarn doctor` says why", c.Pool)
	}
	return late.Next("after `zpool import %s`, `tarn status` says why", c.Pool)
}

// catchUp brings the pool's copies up to this moment, and returns a sentence about the result. The disk can be taken out
// also without a cluster, so a failure is only reported.
func (c *PoolEjectCmd) catchUp(ctx context.Context, a *App, host *conf.Config) (current bool, result string) {
	moment := time.Now().Format(time.RFC3339)
	var err error
	if host.Offsite.Enabled { // it cannot order a transfer
		err = (&OffsiteWaitCmd{Timeout: offsitePatience}).Run(ctx, a)
	} else {
		err = a.API.CatchUp(ctx, host.Name, c.Pool)
	}
	if err != nil {
		return false, "it was not brought up to date: " + command.ErrorText(err)
	}
	return true, "its copies have all that was written before " + moment
}

// checkIdle refuses a pool that has an active replica.
func (c *PoolEjectCmd) checkIdle(d *rootcmd.Departure) error {
	if served := d.Served(); len(served) > 0 {
		return command.Fail(command.ExitRefused, "pool %s has the active replica of share %s", c.Pool, served[0]).
			Next("promote a copy on another pool first, or unmanage the share if it is a backup: `tarn replica list --share %s`", served[0])
	}
	return nil
}
