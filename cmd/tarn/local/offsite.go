package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"tarn/agent"
	"tarn/agent/offsite"
	"tarn/cmd/tarn/command"
	"tarn/controlplane/identity"
	"tarn/controlplane/notify"
	"tarn/internal/display"
	"tarn/zfs"
)

// box is this machine as an off-site host.
type box struct {
	offsite.Local
	cfg agent.Config
}

// onBox calls do if this machine is an off-site host and the caller is root.
func onBox(do func(box) error) error {
	d, err := readDaemons()
	if err = cmp.Or(needRoot(), err); err != nil {
		return err
	}
	if d.agent == nil || !d.agent.Offsite.Enabled {
		return command.Fail(command.ExitRefused, "this machine is no off-site host").Next("run the command there; `tarn setup --invite --offsite` adds one")
	}
	local, done, err := agent.OpenOffsite(*d.agent)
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
	all = slices.DeleteFunc(all, func(c offsite.Copy) bool { return c.ShareName != share && c.ShareID != share })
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
	return display.HeldOrder(o.Message(time.Duration(b.cfg.Offsite.Hold)))
}

func localTime(t time.Time) string { return t.Local().Format(time.DateTime) }

// OffsiteListCmd is `tarn offsite list`.
type OffsiteListCmd struct {
	Share string `arg:"" optional:"" help:"List each state of the share with this name or id."`
}

// listedCopy is a copy in the output for programs.
type listedCopy struct {
	Share     string      `json:"share"`
	ShareID   string      `json:"share_id"`
	Dataset   string      `json:"dataset"`
	Divergent bool        `json:"divergent"`
	Backup    string      `json:"backup"`
	States    []time.Time `json:"states"`
}

// Run lists the copies, their backups, and the orders that wait.
func (c *OffsiteListCmd) Run(ctx context.Context, a *App) error {
	return onBox(func(b box) error {
		all, err := b.copies(ctx, a, c.Share)
		if err != nil {
			return err
		}
		list := []listedCopy{}
		for _, x := range all {
			row := listedCopy{Share: x.ShareName, ShareID: x.ShareID, Dataset: x.Name, Divergent: x.Divergent, Backup: x.Backup}
			for _, v := range x.States {
				row.States = append(row.States, v.Creation)
			}
			list = append(list, row)
		}
		for _, o := range b.waiting(c.Share) {
			fmt.Fprintln(a.Stderr, b.describe(o))
		}
		if a.Output != "table" {
			return a.PrintMachine(a.Stdout, list)
		}
		return c.print(a, list)
	})
}

func (c *OffsiteListCmd) print(a *App, list []listedCopy) error {
	w := tabwriter.NewWriter(a.Stdout, 0, 0, 2, ' ', 0)
	if c.Share == "" {
		fmt.Fprintln(w, "SHARE\tID\tPOOL\tSTATES\tOLDEST\tNEWEST\tBACKUP")
	} else {
		fmt.Fprintln(w, "TIME\tPOOL")
	}
	for _, x := range list {
		pool, _, _ := strings.Cut(x.Dataset, "/")
		if x.Divergent {
			pool += " (divergent)"
		}
		if c.Share == "" {
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t%s\t%s\n", command.Printable(x.Share), x.ShareID, pool, len(x.States), localTime(x.States[0]), localTime(x.States[len(x.States)-1]), cmp.Or(x.Backup, "-"))
			continue
		}
		for _, at := range x.States {
			fmt.Fprintf(w, "%s\t%s\n", localTime(at), pool)
		}
	}
	return w.Flush()
}

// MountOffsite mounts the newest state of a share at or before a time, read-only. The zero time means the newest.
func MountOffsite(ctx context.Context, a *App, share, dir string, at time.Time) error {
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		return command.Fail(command.ExitRefused, "%s is not empty", dir).Next("name another directory; `tarn offsite unmount %s` removes a state from it", dir)
	}
	return onBox(func(b box) error {
		all, err := b.copies(ctx, a, share)
		if err != nil {
			return err
		}
		state, holder := stateAt(all, at)
		switch {
		case state.GUID == 0:
			return command.Fail(command.ExitNotFound, "this host has no state of %q that is so old", share).Next("`tarn offsite list %s` lists the states", all[0].ShareID)
		case holder.Encrypted && !holder.KeyLoaded:
			return command.Fail(command.ExitRefused, "the share is encrypted, and this host has no key").Next("zfs load-key -L file:///PATH/OF/KEY %s", holder.EncryptionRoot)
		}
		if err := b.Mount(ctx, state, dir); err != nil {
			return err
		}
		fmt.Fprintf(a.Stderr, "the state of %s is mounted read-only, and is kept until `tarn offsite unmount %s`\n", localTime(state.Creation), dir)
		return nil
	})
}

// stateAt returns the newest state at or before a time, and its copy. Without a time divergent copies come last.
func stateAt(all []offsite.Copy, at time.Time) (state zfs.Version, holder offsite.Copy) {
	current := slices.ContainsFunc(all, func(c offsite.Copy) bool { return !c.Divergent })
	for _, c := range all {
		for _, v := range c.States {
			if at.IsZero() && c.Divergent && current || !at.IsZero() && v.Creation.After(at) || v.Creation.Before(state.Creation) {
				continue
			}
			state, holder = v, c
		}
	}
	return state, holder
}

// OffsiteUnmountCmd is `tarn offsite unmount`.
type OffsiteUnmountCmd struct {
	Dir string `arg:"" type:"path" help:"Directory at which the state is mounted."`
}

// Run unmounts a state.
func (c *OffsiteUnmountCmd) Run(ctx context.Context) error {
	return onBox(func(b box) error { return b.Unmount(ctx, c.Dir) })
}

// OffsiteReleaseCmd is `tarn offsite release`.
type OffsiteReleaseCmd struct {
	command.YesFlag
	Share string `arg:"" optional:"" help:"Release only the orders about the share with this name or id."`
}

// Run ends the hold time of the orders that wait now.
func (c *OffsiteReleaseCmd) Run(ctx context.Context, a *App) error {
	return onBox(func(b box) error {
		orders := b.waiting(c.Share)
		if len(orders) == 0 {
			return command.Fail(command.ExitNotFound, "no such order waits").Next("`tarn offsite list` shows those that do")
		}
		for _, o := range orders {
			fmt.Fprintln(a.Stderr, b.describe(o))
		}
		if err := a.Confirm(ctx, c.Yes, "This carries out %s at the next contact with home. The data are gone for good.", command.Plural(len(orders), "order")); err != nil {
			return err
		}
		return b.Release(orders)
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
		fmt.Fprintf(a.Stderr, "a test message was sent; the next comes when home is silent for %s, or orders a deletion\n", time.Duration(b.cfg.Offsite.Silence))
		return b.SetReceiver(c.URL)
	})
}
