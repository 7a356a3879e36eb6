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
	"tarn/zfs"
)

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
