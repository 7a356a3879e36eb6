package local

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/agent/offsite"
	"tarn/cmd/tarn/command"
	"tarn/internal/asof"
	"tarn/zfs"
)

// MountOffsite mounts the newest state of a share at or before a time, read-only, with those of its members. name
// selects a state in place of the time. Without both it is the newest moment that the copy has whole.
func MountOffsite(ctx context.Context, a *App, share, dir string, q asof.Query, name string) error {
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		return command.Fail(command.ExitRefused, "%s is not empty", dir).Next("name another directory; `tarn offsite unmount %s` removes a state from it", dir)
	}
	return onBox(func(b box) error {
		all, err := b.copies(ctx, a, "")
		own, unknown := copiesOf(all, share)
		if err = cmp.Or(err, unknown); err != nil {
			return err
		}
		views, missing, err := viewsAt(all, own, q, name)
		if err != nil {
			return err
		}
		views = withoutVolumes(a, views)
		if err := b.mount(ctx, a, views, dir); err != nil {
			return err
		}
		at := slices.MaxFunc(views, func(a, b offsite.View) int { return a.State.Creation.Compare(b.State.Creation) }).State.Creation
		fmt.Fprintf(a.Stderr, "the state of %s is mounted read-only, with %s, and is kept until `tarn offsite unmount %s`\n",
			command.LocalTime(at), command.Plural(len(views)-1, "member"), dir)
		if i := slices.IndexFunc(views, func(v offsite.View) bool { return v.States.Newest().Creation.After(at) }); i >= 0 && at.Equal(views[0].Moment) {
			fmt.Fprintf(a.Stderr, "that is the newest moment that all members have. Some have later states, such as %s; `--at now` mounts those\n", command.Printable(views[i].ShareName))
		}
		if len(missing) > 0 {
			return command.Fail(command.ExitRefused, "the tree lacks %s: this host has no such state", command.SomeOf(missing)).Next("`tarn offsite list` shows the states of each member")
		}
		return nil
	})
}

// withoutVolumes names the members that are volumes, and returns the other views.
func withoutVolumes(a *App, views []offsite.View) []offsite.View {
	return slices.DeleteFunc(views, func(v offsite.View) bool {
		if v.Volume && v.Member != "" {
			fmt.Fprintf(a.Stderr, "%s is a volume: `tarn file device %s --at %s` gives it a device\n", command.Printable(v.ShareName), v.Name, command.FileWord(v.State.Name))
		}
		return v.Volume && v.Member != ""
	})
}

// viewsAt returns the state of a share and those of the members below it, and the members that lack theirs. own are the
// share's copies among all.
func viewsAt(all, own []offsite.Copy, q asof.Query, name string) (views []offsite.View, missing []string, err error) {
	for _, c := range all {
		if i := (asof.Query{}).Pick(naming.States(c.States, name)); i >= 0 && (c.ShareID == own[0].ShareID || c.Group() == own[0].ShareID) {
			q.At = c.States[i].Creation
		}
	}
	state, holder := stateAt(own, q)
	if q.At.IsZero() && holder.Label.GetTree() != nil && name == "" {
		holder = newestTree(own)
		q.At = cmp.Or(holder.Moment, time.Now())
		state = cmp.Or(holder.StateFor(q), holder.States[0])
	}
	if state.GUID == 0 || name != "" && q.At.IsZero() {
		return nil, nil, command.Fail(command.ExitNotFound, "this host has no such state of %q", own[0].ShareName).Next("`tarn offsite list %s` lists the states", own[0].ShareID)
	}
	q.At = cmp.Or(q.At, time.Now())
	views, missing = offsite.Members(all, holder, q)
	return append([]offsite.View{{Copy: holder, State: state}}, views...), missing, nil
}

// newestTree returns the copy of a group's share whose pool has the newest moment.
func newestTree(own []offsite.Copy) offsite.Copy {
	_, best := stateAt(own, asof.Query{})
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
		return command.Fail(command.ExitRefused, "%s is encrypted, and this host has no key", command.Printable(views[i].ShareName)).Next("%s", command.LoadKey(views[i].EncryptionRoot, views[i].KeyFormat))
	}
	if views[0].Volume {
		return command.Fail(command.ExitRefused, "%s is a volume", command.Printable(views[0].ShareName)).Next("tarn file device %s", views[0].Name)
	}
	if views[0].Dir = dir; views[0].Label.GetTree().GetContainer() {
		err = os.MkdirAll(dir, 0o755)
	} else {
		err = b.Mount(ctx, views[0])
	}
	for i := 1; err == nil && i < len(views); i++ {
		v := views[i]
		if v.Dir, err = offsite.PlaceOf(dir, v.Member); err == nil {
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

// stateAt returns the state that a query selects, and its copy. Without a time it is the newest, and divergent copies come last.
func stateAt(all []offsite.Copy, q asof.Query) (state zfs.Version, holder offsite.Copy) {
	onlyCurrent := q.At.IsZero() && slices.ContainsFunc(all, func(c offsite.Copy) bool { return !c.Divergent })
	for _, c := range all {
		v := c.StateFor(asof.Query{At: cmp.Or(q.At, asof.Latest), Consistent: q.Consistent && !c.Label.GetTree().GetContainer()})
		if v.GUID != 0 && !v.Creation.Before(state.Creation) && !(c.Divergent && onlyCurrent) {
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
func (c *OffsiteUnmountCmd) Run(ctx context.Context, a *App) error {
	if err := onBox(func(b box) error { return b.Unmount(ctx, c.Dir) }); err != nil {
		return err
	}
	fmt.Fprintf(a.Stderr, "no state is mounted at %s any more\n", command.FileWord(c.Dir))
	return nil
}
