package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Leaving is a replica's dataset on a host that leaves tarn, with its future name and mode.
type Leaving struct {
	Dataset zfs.Dataset
	// Name is the one that it had before tarn, if that is free. Otherwise it keeps the present one.
	Name string
	// Active replicas become writable, and all others read-only.
	Active bool
	// AsBefore is for a dataset that was only half taken over: it gets its former properties back.
	AsBefore bool
}

// PlanLeave lists the replicas on a pool by their marks, also those that are half given back. It needs
// no control plane. aside are the divergent copies, which stay as they are.
func PlanLeave(ctx context.Context, e Engine, pool string) (all []Leaving, aside []string, err error) {
	list, err := e.Datasets(ctx, pool)
	if err != nil {
		return nil, nil, fmt.Errorf("list the datasets of %s: %w", pool, err)
	}
	taken := map[string]bool{}
	for _, d := range list {
		taken[d.Name] = true
	}
	// Parents come before their children. Of two datasets that had one name, that of the later epoch gets it.
	slices.SortStableFunc(list, func(a, b zfs.Dataset) int {
		return cmp.Or(strings.Compare(local(a, markFrom), local(b, markFrom)), cmp.Compare(marksOf(b).epoch, marksOf(a).epoch))
	})
	for _, d := range list {
		m, from := marksOf(d), local(d, markFrom)
		l := Leaving{Dataset: d, Name: d.Name, Active: m.role == rolePrimary, AsBefore: m.role == "" && from != ""}
		switch dir := path.Base(path.Dir(d.Name)); {
		case m.replica == "" || dir == stagingDir:
		case dir == divergentDir:
			aside = append(aside, d.Name)
		case from == "" || taken[from] || !taken[path.Dir(from)]:
			all = append(all, l)
		default:
			taken[from], l.Name = true, from
			all = append(all, l)
		}
	}
	return all, aside, nil
}

// GiveBack makes the dataset a plain one, with all its snapshots. No agent may run. It can be repeated
// with a new plan.
func (l Leaving) GiveBack(ctx context.Context, e Engine) error {
	d, m := l.Dataset, marksOf(l.Dataset)
	id, released := strings.CutPrefix(m.replica, releasedPrefix)
	w := &Worker{cfg: Config{Engine: e, ReplicaID: id}, log: slog.New(slog.DiscardHandler)}
	if !released && !l.AsBefore {
		if err := cmp.Or(w.loosen(ctx, d), l.settle(ctx, e)); err != nil {
			return err
		}
	}
	if !released && !l.AsBefore || l.Name != d.Name { // it is mounted anew, with its new properties
		if err := e.Unmount(ctx, d.Name, false); err != nil {
			return err
		}
	}
	if l.Name != d.Name {
		if err := e.Rename(ctx, d.Name, l.Name); err != nil {
			return err
		}
	}
	d, err := e.Dataset(ctx, l.Name)
	if err != nil {
		return err
	}
	return w.restore(ctx, d)
}

// loosen drops a half-received stream, and tarn's holds and bookmarks.
func (w *Worker) loosen(ctx context.Context, d zfs.Dataset) error {
	if d.ResumeToken != "" {
		if err := w.cfg.Engine.AbortReceive(ctx, d.Name); err != nil {
			return err
		}
	}
	versions, err := w.cfg.Engine.Versions(ctx, d.Name)
	for _, v := range versions {
		switch {
		case naming.CursorOwner(v) != "":
			err = errors.Join(err, ignore(w.cfg.Engine.DestroyBookmark(ctx, v.FullName()), zfs.ErrNotExist))
		case v.Kind == zfs.KindSnapshot:
			err = errors.Join(err, w.releaseAll(ctx, v))
		}
	}
	return err
}

// settle replaces the dataset's record of its former properties with those that it is to get.
func (l Leaving) settle(ctx context.Context, e Engine) error {
	d := l.Dataset
	to, err := parseWas(local(d, markWas))
	if err != nil {
		return err
	}
	if l.Name != local(d, markFrom) { // it stays where it is mounted now
		now, err := before(ctx, e, d)
		if err != nil {
			return err
		}
		to = was{props: map[string]string{zfs.PropReadOnly: off}, path: d.Mountpoint, mounted: true} // the dataset above is read-only
		if own := now.props[zfs.PropMountpoint]; own != "" {
			to.props[zfs.PropMountpoint] = own
		}
	}
	switch {
	case !l.Active:
		to.props[zfs.PropReadOnly] = on
	case to.props[zfs.PropReadOnly] == on:
		to.props[zfs.PropReadOnly] = off
	}
	to.mounted = (to.mounted || l.Active) && to.path != "" && (!d.Encrypted || d.KeyLoaded)
	return e.Set(ctx, d.Name, map[string]string{markWas: to.String()})
}
