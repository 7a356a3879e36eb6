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
	// Name is the dataset's name from before its adoption if that is available, and otherwise its
	// current name.
	Name string
	// Active means that the dataset becomes writable. All others become read-only.
	Active bool
	// AsBefore means that the dataset's adoption was not completed, so it gets exactly its former
	// properties back.
	AsBefore bool
}

// PlanLeave finds the replicas on a pool by their marks, including those that are partly given back.
// It needs no control plane. aside lists the divergent copies, which stay unchanged.
func PlanLeave(ctx context.Context, e Engine, pool string) (all []Leaving, aside []string, err error) {
	list, err := e.Datasets(ctx, pool)
	if err != nil {
		return nil, nil, fmt.Errorf("list the datasets of %s: %w", pool, err)
	}
	taken := map[string]bool{}
	for _, d := range list {
		taken[d.Name] = true
	}
	// Sort parents before their children. If two datasets had the same name, the later epoch gets it.
	future := func(d zfs.Dataset) string {
		if local(d, markPlace) != "" {
			return d.Name
		}
		return local(d, markFrom)
	}
	slices.SortStableFunc(list, func(a, b zfs.Dataset) int {
		return cmp.Or(strings.Compare(future(a), future(b)), cmp.Compare(marksOf(b).epoch, marksOf(a).epoch))
	})
	for _, d := range list {
		m, from := marksOf(d), local(d, markFrom)
		l := Leaving{Dataset: d, Name: d.Name, Active: m.role == rolePrimary, AsBefore: m.role == "" && from != ""}
		switch dir := path.Base(path.Dir(d.Name)); {
		case m.replica == "" || dir == stagingDir:
		case dir == divergentDir:
			aside = append(aside, d.Name)
		case from == "" || local(d, markPlace) != "" || taken[from] || !taken[path.Dir(from)]:
			all = append(all, l)
		default:
			taken[from], l.Name = true, from
			all = append(all, l)
		}
	}
	return all, aside, nil
}

// Stays reports whether the dataset remains mounted while it is given back.
func (l Leaving) Stays() bool { return l.Active && l.InPlace() }

// InPlace reports whether the dataset is a replica in place.
func (l Leaving) InPlace() bool { return local(l.Dataset, markPlace) != "" }

// ShareID returns the share in the dataset's marks.
func (l Leaving) ShareID() string { return marksOf(l.Dataset).share }

// Base returns the base dataset of the agent that had the replica, or "" if the dataset does not show it.
func (l Leaving) Base() string {
	pool, _, _ := strings.Cut(l.Dataset.Name, "/")
	switch {
	case l.InPlace():
		return path.Join(pool, local(l.Dataset, markPlace))
	case path.Base(l.Dataset.Name) == marksOf(l.Dataset).replica:
		return path.Dir(l.Dataset.Name)
	}
	return ""
}

// GiveBack turns the replica into a plain dataset and keeps all its snapshots. The agent must not be
// running. After an interruption, call PlanLeave and GiveBack again.
func (l Leaving) GiveBack(ctx context.Context, e Engine) error {
	d, m := l.Dataset, marksOf(l.Dataset)
	id, released := strings.CutPrefix(m.replica, releasedPrefix)
	w := &Worker{cfg: Config{Engine: e, ReplicaID: id}, log: slog.New(slog.DiscardHandler)}
	if l.InPlace() {
		w.l.place = d.Name
	}
	if !released && !l.AsBefore {
		if err := cmp.Or(w.dropHolds(ctx, d), l.settle(ctx, e)); err != nil {
			return err
		}
	}
	if !released && !l.AsBefore && !l.Stays() || l.Name != d.Name { // restore mounts it again with its new properties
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

// dropHolds aborts a partial receive and removes tarn's holds and bookmarks.
func (w *Worker) dropHolds(ctx context.Context, d zfs.Dataset) error {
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

// settle overwrites the dataset's record of its former properties with those that it is to have after
// leaving, so that restore applies them.
func (l Leaving) settle(ctx context.Context, e Engine) error {
	d := l.Dataset
	to, err := parseWas(local(d, markWas))
	if err != nil {
		return err
	}
	if l.Name != local(d, markFrom) || l.Stays() && d.Mountpoint != to.path { // it keeps its current mountpoint
		now, err := readFormerState(ctx, e, d)
		if err != nil {
			return err
		}
		to = was{props: map[string]string{zfs.PropReadOnly: off}, path: d.Mountpoint, mounted: true} // it would inherit readonly=on from its parent
		for _, name := range []string{zfs.PropMountpoint, propShareNFS, propShareSMB} {
			if own := now.props[name]; own != "" {
				to.props[name] = own
			}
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
