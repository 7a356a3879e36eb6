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
	"tarn/agent/naming"
	"tarn/agent/offsite"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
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
		if !slices.ContainsFunc(d.agent.Pools, func(p agent.PoolConfig) bool { return p.Name == pool }) {
			d.agent.Pools = append(d.agent.Pools, agent.PoolConfig{Name: pool})
		}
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
	return copiesOf(all, share)
}

// copiesOf returns those of the copies that are of the share with that name or id.
func copiesOf(all []offsite.Copy, share string) ([]offsite.Copy, error) {
	all = slices.DeleteFunc(slices.Clone(all), func(c offsite.Copy) bool { return c.ShareName != share && c.ShareID != share })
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
	// Left is since when home has not updated it.
	Left *time.Time `json:"left,omitempty"`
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
			if !x.Left.IsZero() {
				row.Left = &x.Left
			}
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
		} else if x.Left != nil {
			pool += " (not updated)"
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

// MountOffsite mounts the newest state of a share at or before a time, read-only, with those of its members. name
// selects a state in place of the time. Without both it is the newest moment that the copy has whole.
func MountOffsite(ctx context.Context, a *App, share, dir string, at time.Time, name string) error {
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		return command.Fail(command.ExitRefused, "%s is not empty", dir).Next("name another directory; `tarn offsite unmount %s` removes a state from it", dir)
	}
	return onBox(func(b box) error {
		all, err := b.copies(ctx, a, "")
		own, unknown := copiesOf(all, share)
		if err = cmp.Or(err, unknown); err != nil {
			return err
		}
		views, at, err := viewsAt(all, own, at, name)
		if err == nil {
			err = b.mount(ctx, a, views, dir)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(a.Stderr, "the state of %s is mounted read-only, with %s, and is kept until `tarn offsite unmount %s`\n", localTime(at), command.Plural(len(views)-1, "member"), dir)
		if i := slices.IndexFunc(views, func(v offsite.View) bool { return v.States.Newest().Creation.After(at) }); i >= 0 && at.Equal(views[0].Moment) {
			fmt.Fprintf(a.Stderr, "that is the newest moment that all members have. Some have later states, such as %s; `--at now` mounts those\n", command.Printable(views[i].ShareName))
		}
		return nil
	})
}

// viewsAt returns the state of a share and those of its members, and their time. own are the share's copies among all.
func viewsAt(all, own []offsite.Copy, at time.Time, name string) ([]offsite.View, time.Time, error) {
	for _, c := range all {
		for _, v := range c.States {
			if name != "" && (c.ShareID == own[0].ShareID || c.Group() == own[0].ShareID) && naming.Means(name, v.Name) {
				at = v.Creation
			}
		}
	}
	state, holder := stateAt(own, at)
	if isTree := holder.Label.GetTree() != nil; at.IsZero() && isTree && name == "" {
		holder = newestTree(own)
		at = cmp.Or(holder.Moment, time.Now())
		state = cmp.Or(holder.StateAt(at), holder.States[0])
	}
	if state.GUID == 0 || name != "" && at.IsZero() {
		return nil, at, command.Fail(command.ExitNotFound, "this host has no such state of %q", own[0].ShareName).Next("`tarn offsite list %s` lists the states", own[0].ShareID)
	}
	views, newest := append([]offsite.View{{Copy: holder, State: state}}, offsite.Members(all, holder, at)...), time.Time{}
	for _, v := range views {
		if v.State.Creation.After(newest) {
			newest = v.State.Creation
		}
	}
	return views, newest, nil
}

// newestTree returns the copy of a group's share whose pool has the newest moment.
func newestTree(own []offsite.Copy) offsite.Copy {
	_, best := stateAt(own, time.Time{})
	for _, c := range own {
		if c.Moment.After(best.Moment) {
			best = c
		}
	}
	return best
}

// mount mounts a share's state at dir, and those of its members below that. A container has no files to mount.
func (b box) mount(ctx context.Context, a *App, views []offsite.View, dir string) (err error) {
	if i := slices.IndexFunc(views, func(v offsite.View) bool { return v.Encrypted && !v.KeyLoaded }); i >= 0 {
		return command.Fail(command.ExitRefused, "%s is encrypted, and this host has no key", command.Printable(views[i].ShareName)).Next("zfs load-key -L file:///PATH/OF/KEY %s", views[i].EncryptionRoot)
	}
	if views[0].Dir = dir; views[0].Label.GetTree().GetContainer() {
		err = os.MkdirAll(dir, 0o755)
	} else {
		err = b.Mount(ctx, views[0])
	}
	for i := 1; err == nil && i < len(views); i++ {
		v := views[i]
		if v.Dir, err = offsite.PlaceOf(dir, v.Label.GetMemberName()); err == nil {
			err = b.Mount(ctx, v)
		}
		if strings.HasPrefix(v.Dir, dir+offsite.BesideSuffix) {
			fmt.Fprintf(a.Stderr, "%s has no directory in the tree, and is mounted at %s\n", command.Printable(v.ShareName), command.Printable(v.Dir))
		}
	}
	if err != nil {
		return command.Fail(command.ExitFailure, "%w", err).Next("`tarn offsite unmount %s` removes the states that are mounted", dir)
	}
	return nil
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

// checkContact examines whether home still sends to this off-site host.
func checkContact(cfg agent.Config) install.Finding {
	f := install.Finding{Level: install.Problem, Subject: "home"}
	switch ledger, err := agent.OffsiteLedger(cfg); {
	case err != nil:
		f.Level, f.Text = install.Note, err.Error()
	case ledger.Dropped:
		f.Text, f.Fix = offsite.DroppedText, "if that was a mistake: systemctl restart tarn-agent; then at home: tarn replica create SHARE --only-host "+cfg.Name
	default:
		f.Level, f.Text = install.OK, "it has not removed this host"
		if stopped := ledger.Stopped(); len(stopped) > 0 {
			f.Level, f.Fix = install.Note, "`tarn offsite list` shows them; `tarn replica create SHARE --only-host "+cfg.Name+"` at home goes on from one"
			f.Text = fmt.Sprintf("it no longer updates the copies of %s, such as %q", command.Plural(len(stopped), "share"), stopped[0].ShareName)
		}
	}
	return f
}

// seedSteps returns the steps that take up the local copies which the named pools have brought to an off-site host.
func (c *SetupCmd) seedSteps(ctx context.Context, cfg agent.Config) (steps []step, err error) {
	if !cfg.Offsite.Enabled {
		return nil, nil
	}
	for _, pool := range c.Pool {
		var seeds []zfs.Dataset
		root := pool + "/" + cfg.Base
		if err := onBox(func(b box) (err error) { seeds, err = b.Seeds(ctx, pool, root); return err }, pool); err != nil {
			return nil, err
		}
		for _, d := range seeds {
			text := fmt.Sprintf("move the copy %s below %s; a new replica of its share on %s#%s goes on from it", d.Name, root, cfg.Name, pool)
			steps = append(steps, step{text, func(ctx context.Context) error {
				return onBox(func(b box) error { return b.TakeSeed(ctx, d, root) }, pool)
			}})
		}
	}
	return steps, nil
}
