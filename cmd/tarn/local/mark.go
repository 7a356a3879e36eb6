package local

import (
	"context"
	"errors"
	"strings"

	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/zfs"
)

// MarkCmd is `tarn mark`.
type MarkCmd struct {
	Names []string `arg:"" name:"name" help:"Name or dataset of a share, a tree or a member. Several have to be on one pool."`
}

// Run takes the snapshots. It needs neither the agent nor the control plane.
func (c *MarkCmd) Run(ctx context.Context, a *App) error {
	cfg, err := a.ownAgent("mark a state")
	if err != nil {
		return err
	}
	snapshots, err := rootcmd.Mark(ctx, cfg, c.Names)
	switch {
	case errors.Is(err, rootcmd.ErrNotActive):
		return command.Fail(command.ExitNotFound, "%w", err).Next("`tarn list` shows the datasets, and the hosts on which they are active")
	case errors.Is(err, zfs.ErrNoSpace):
		return command.Fail(command.ExitRefused, "no state was marked: %w", err)
	case err != nil:
		return err
	}
	_, name, _ := strings.Cut(snapshots[0], "@")
	a.PrintResult(name, "marked %s as %s", command.Plural(len(snapshots), "dataset"), name)
	return nil
}
