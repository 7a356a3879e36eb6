package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/agent/naming"
	"tarn/agent/offsite"
	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/zfs"
)

const offersListed = "`tarn offsite list` shows those that are offered already"

// OffsiteTakeCmd is `tarn offsite take`.
type OffsiteTakeCmd struct {
	command.YesFlag
	Dataset   string `arg:"" help:"Full name of the copy, such as pool/dataset."`
	Recursive bool   `short:"r" help:"Offer all datasets below it, too."`
	DryRun    bool   `help:"Print the plan, and change nothing."`
}

// Run moves the datasets of a copy to the offers.
func (c *OffsiteTakeCmd) Run(ctx context.Context, a *App) error {
	c.Dataset = strings.TrimSuffix(c.Dataset, "/")
	if strings.HasPrefix(c.Dataset, "/") || zfs.ValidateDataset(c.Dataset) != nil {
		return command.Usage("%q is not the name of a dataset", c.Dataset).Next("`zfs list` has the names, as in tank/backup")
	}
	pool, _, _ := strings.Cut(c.Dataset, "/")
	return onBox(func(b box) error {
		plan, err := c.plan(ctx, b, pool)
		if err != nil {
			return err
		}
		if printTakePlan(a, plan); c.DryRun {
			return nil
		}
		if err := a.Confirm(ctx, c.Yes, "Stop the job that pulls the copy, and sanoid for these datasets."); err != nil {
			return err
		}
		for _, t := range plan {
			if err := b.Take(ctx, t); err != nil {
				return command.Fail(command.ExitFailure, "%w", err).Next("when the cause is gone, the same command goes on")
			}
		}
		fmt.Fprintf(a.Stderr, "offered %s; at home, run `tarn replicate -r DATASET --to %s#%s`\n", command.Plural(len(plan), "dataset"), b.cfg.Name, pool)
		return nil
	})
}

func (c *OffsiteTakeCmd) plan(ctx context.Context, b box, pool string) ([]offsite.Taking, error) {
	if _, known := b.cfg.Layout().Pool(pool); !known {
		return nil, command.Fail(command.ExitRefused, "tarn does not use the pool %s", pool).Next("`tarn setup --pool %s` adds it", display.ShellWord(pool))
	}
	plan, err := b.PlanTake(ctx, c.Dataset, b.cfg.Layout().Root(pool), c.Recursive)
	switch {
	case offsite.IsUnfit(err):
		return nil, command.Fail(command.ExitRefused, "%w", err)
	case errors.Is(err, zfs.ErrNotExist):
		return nil, command.Fail(command.ExitNotFound, "there is no dataset %s", c.Dataset).Next(offersListed)
	case err == nil && len(plan) == 0:
		return nil, command.Fail(command.ExitNotFound, "%s has no dataset with snapshots of another tool", c.Dataset).Next(offersListed)
	}
	return plan, err
}

func printTakePlan(a *App, plan []offsite.Taking) {
	fmt.Fprintln(a.Stderr, "these datasets are unmounted, made read-only and renamed:")
	for _, t := range slices.Backward(plan) {
		facts := command.Plural(len(t.Snapshots), "snapshot")
		if len(t.Snapshots) > 0 {
			facts += " since " + command.LocalTime(t.Snapshots[0].Creation)
		}
		if t.ResumeToken != "" {
			facts += "; its interrupted receive is discarded"
		}
		fmt.Fprintf(a.Stderr, "  %s to %s (%s)\n", command.Printable(t.Name), t.To, facts)
	}
	fmt.Fprintln(a.Stderr, "a new replica continues from the one that has a snapshot in common with its source, and renames it again")
	fmt.Fprintln(a.Stderr, "later snapshots without changes are removed then")
	fmt.Fprintln(a.Stderr, "changes since the last snapshot, even by a mount, become a divergent copy")
	fmt.Fprintln(a.Stderr, "home can read the other snapshots, and can never have them destroyed; `tarn offsite mount` replaces the old paths")
}

// OffsiteGiveBackCmd is `tarn offsite give-back`.
type OffsiteGiveBackCmd struct {
	Dataset string `arg:"" help:"Full name that the copy had, such as pool/dataset."`
}

// Run gives the offers their former names and properties.
func (c *OffsiteGiveBackCmd) Run(ctx context.Context, a *App) error {
	c.Dataset = strings.TrimSuffix(c.Dataset, "/")
	if zfs.ValidateDataset(c.Dataset) != nil {
		return command.Usage("%q is not the name of a dataset", c.Dataset).Next(offersListed)
	}
	return onBox(func(b box) error {
		offers, err := b.OfferedFrom(ctx, c.Dataset)
		if err == nil && len(offers) == 0 {
			return command.Fail(command.ExitNotFound, "no offer was %s, or lay below it", c.Dataset).Next(offersListed)
		}
		for _, d := range offers {
			if err := b.GiveBack(ctx, d); err != nil {
				return command.Fail(command.ExitFailure, "%w", err).Next("when the cause is gone, the same command goes on")
			}
			note := ""
			if d.Local(naming.MarkOfferedWas) == "" {
				note = "; its former mountpoint, canmount and readonly are not known: set them with `zfs set`"
			}
			fmt.Fprintf(a.Stderr, "gave back %s%s\n", command.Printable(offsite.FormerName(d)), note)
		}
		return err
	})
}

// printOffered names the offers that no replica has taken. One line stands for a dataset and those below it.
func (b box) printOffered(ctx context.Context, a *App) error {
	offered, err := b.Offered(ctx)
	names := map[string]bool{}
	for _, d := range offered {
		names[offsite.FormerName(d)] = true
	}
	trees := map[string]int{}
	for name := range names {
		top := name
		for above := name; strings.Contains(above, "/"); above = path.Dir(above) {
			if names[above] {
				top = above
			}
		}
		trees[top]++
	}
	for _, top := range slices.Sorted(maps.Keys(trees)) {
		fmt.Fprintf(a.Stderr, "%s is offered (%s), and no replica has continued from it; `tarn offsite give-back %s` undoes that\n",
			command.Printable(top), command.Plural(trees[top], "dataset"), command.Printable(display.ShellWord(top)))
	}
	return err
}

// printTaken names the datasets that released orders cannot destroy.
func (b box) printTaken(ctx context.Context, a *App, orders []*offsite.Order) error {
	all, _, err := b.Copies(ctx)
	for _, c := range all {
		ordered := slices.ContainsFunc(orders, func(o *offsite.Order) bool { return o.ReplicaID == c.Local(naming.MarkReplica) })
		if ordered && c.HasTaken() {
			fmt.Fprintf(a.Stderr, "the snapshots of %s from before `tarn offsite take` stay, until you run `zfs inherit %s %s`\n",
				command.Printable(c.ShareName), naming.MarkTaken, c.Name)
		}
	}
	return err
}
