package local

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"tarn/agent/conf"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/install"
)

// addWritable lets a server that is set up serve writable shares. It also adds the new pools of --pool.
func (c *SetupCmd) addWritable(ctx context.Context, a *App) error {
	d, err := readDaemons()
	if err != nil {
		return err
	}
	if d.agent == nil {
		return errWitness()
	}
	if err := c.refuseOnProblems(a, install.CheckWritable(ctx, *d.agent)); err != nil {
		return err
	}
	steps := engineSteps(ctx, d.agent.Export)
	if d.agent.Writable.Engine == "" {
		table := install.WritableTable(d.agent.ExportHost)
		steps = append(steps, step{"add to " + install.AgentFile + table, func(context.Context) error { return install.Append(install.AgentFile, table) }})
	}
	last, err := c.newPools(ctx, a)
	if err != nil {
		return err
	}
	if len(last) == 0 {
		last = []step{a.startAgent()}
	}
	return c.runStepsAndDoctor(ctx, a, append(steps, last...))
}

// engineSteps returns the steps that prepare systemd for the engine of writable shares.
func engineSteps(ctx context.Context, e conf.ExportConfig) []step {
	const allow = "let the helper run GlusterFS and NFS-Ganesha for writable shares, which are experimental\nit gives tarn-helper.service a drop-in"
	steps := []step{{allow, install.AllowWritable}}
	if install.IdleGanesha(ctx, e) {
		steps = append(steps, step{"stop and disable " + install.GaneshaUnit + ", which exports nothing and competes for port 2049", func(ctx context.Context) error {
			return install.Systemctl(ctx, "disable", "--now", install.GaneshaUnit)
		}})
	}
	return steps
}

// printBricks says where the files of writable shares are, in the datasets that are mounted.
func printBricks(w io.Writer, d *rootcmd.Departure) {
	for _, l := range d.Datasets {
		if brick := filepath.Join(l.Dataset.Mountpoint, "brick"); install.Exists(filepath.Join(brick, ".glusterfs")) {
			fmt.Fprintf(w, "the files of a writable share are in %s; leave out its directory .glusterfs when you copy them\n", brick)
		}
	}
}
