package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/agent/offsite"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	"tarn/controlplane/identity"
	"tarn/controlplane/notify"
	"tarn/internal/display"
)

// box is this machine as an off-site host.
type box struct {
	offsite.Local
	cfg conf.Config
}

// onBox calls do if this machine is an off-site host and the caller is root. It may also use newPools, which the
// agent's configuration may lack.
func onBox(do func(box) error, newPools ...string) error {
	d, err := readDaemons()
	if err = cmp.Or(needRoot(), err); err != nil {
		return err
	}
	if d.agent == nil || !d.agent.Offsite.Enabled {
		return command.Fail(command.ExitRefused, "this machine is no off-site host").Next("run the command there; `tarn setup --invite --offsite` adds one")
	}
	for _, pool := range newPools {
		if !slices.ContainsFunc(d.agent.Pools, func(p conf.PoolConfig) bool { return p.Name == pool }) {
			d.agent.Pools = append(d.agent.Pools, conf.PoolConfig{Name: pool})
		}
	}
	local, done, err := rootcmd.OpenOffsite(*d.agent)
	if err != nil {
		return err
	}
	return errors.Join(do(box{local, *d.agent}), done())
}

// copies returns the copies of the share with that name or id, or of all shares for "".
func (b box) copies(ctx context.Context, a *App, share string) ([]offsite.Copy, error) {
	all, away, err := b.Copies(ctx)
	for _, root := range away {
		pool, _, _ := strings.Cut(root, "/")
		fmt.Fprintf(a.Stderr, "pool %s is not imported, so its copies are left out\n", pool)
	}
	if err != nil || share == "" {
		return all, err
	}
	return copiesOf(all, share)
}

// copiesOf returns those of the copies that are of the share with that name or id, or else with that dataset or path.
func copiesOf(all []offsite.Copy, share string) ([]offsite.Copy, error) {
	matches := func(c offsite.Copy) bool { return c.ShareName == share || c.ShareID == share }
	if _, belowPool, _ := strings.Cut(path.Clean(share), "/"); !slices.ContainsFunc(all, matches) {
		matches = func(c offsite.Copy) bool {
			return c.Name == share || c.Label.GetPath() == path.Clean(share) || belowPool != "" && !path.IsAbs(share) && c.Label.GetDataset() == belowPool
		}
	}
	all = slices.DeleteFunc(slices.Clone(all), func(c offsite.Copy) bool { return !matches(c) })
	if len(all) == 0 {
		return nil, command.Fail(command.ExitNotFound, "this host has no copy of share %q", share).Next("`tarn offsite list` has their names")
	}
	if slices.ContainsFunc(all, func(c offsite.Copy) bool { return c.ShareID != all[0].ShareID }) {
		return nil, command.Usage("several shares were named %q", share).Next("give the id that `tarn offsite list` shows")
	}
	return all, nil
}

// waiting returns the orders that wait, about the share with that name or id, or about all for "".
func (b box) waiting(share string) []*offsite.Order {
	return slices.DeleteFunc(b.Waiting(), func(o *offsite.Order) bool { return share != "" && o.ShareName != share && o.ShareID != share })
}

func (b box) describe(o *offsite.Order) string {
	return command.LocalTimes(display.HeldOrder(o.Message(time.Duration(b.cfg.Offsite.Hold))))
}

// OffsiteReleaseCmd is `tarn offsite release`.
type OffsiteReleaseCmd struct {
	command.YesFlag
	Share string `arg:"" optional:"" help:"Release only the orders about the share with this name, id, dataset or path."`
}

// Run ends the hold time of the orders that wait now.
func (c *OffsiteReleaseCmd) Run(ctx context.Context, a *App) error {
	return onBox(func(b box) error {
		orders := b.waiting(c.Share)
		if len(orders) == 0 && strings.Contains(c.Share, "/") {
			copies, err := b.copies(ctx, a, c.Share)
			if err != nil {
				return err
			}
			orders = b.waiting(copies[0].ShareID)
		}
		if len(orders) == 0 {
			return command.Fail(command.ExitNotFound, "no such order waits").Next("`tarn offsite list` shows those that do")
		}
		for _, o := range orders {
			fmt.Fprintln(a.Stderr, b.describe(o))
		}
		if err := b.printTaken(ctx, a, orders); err != nil {
			return err
		}
		if err := a.Confirm(ctx, c.Yes, "This carries out %s at the next contact with home. The data are gone for good.", command.Plural(len(orders), "order")); err != nil {
			return err
		}
		if err := b.Release(orders); err != nil {
			return err
		}
		fmt.Fprintf(a.Stderr, "released %s; `tarn offsite list` shows when the data are gone, after the next contact with home\n", command.Plural(len(orders), "order"))
		return nil
	})
}

// OffsiteNotifyCmd is `tarn offsite notify`.
type OffsiteNotifyCmd struct {
	URL string `arg:"" name:"url" help:"Mail server, ntfy topic or webhook, as for tarn notify add; - reads it from standard input."`
}

// Run sends a test message, and then stores the receiver.
func (c *OffsiteNotifyCmd) Run(ctx context.Context, a *App) (err error) {
	if c.URL == "-" {
		if c.URL, err = a.ReadSecret(c.URL); err != nil {
			return err
		}
	}
	return onBox(func(b box) error {
		own, err := identity.LoadMaterial(b.cfg.PKIDir)
		if err != nil {
			return err
		}
		if err := notify.Tell(ctx, c.URL, own.Identity().Cluster, b.cfg.Name, nil, nil); err != nil {
			return command.Fail(command.ExitFailure, "the test message was not sent: %w", err).Next("`tarn notify add --help` describes the URLs")
		}
		if err := b.SetReceiver(c.URL); err != nil {
			return err
		}
		silence := time.Duration(b.cfg.Offsite.Silence)
		fmt.Fprintf(a.Stderr, "a test message was sent; the next comes when home is silent for %s, or orders a deletion\n", silence)
		return nil
	})
}
