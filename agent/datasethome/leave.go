package datasethome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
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
	// Closed means that it is not mounted, not even at boot, since it or a dataset above it lacks an access property.
	Closed bool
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
		if d.Local(naming.MarkPlace) != "" {
			return d.Name
		}
		return d.Local(naming.MarkFrom)
	}
	slices.SortStableFunc(list, func(a, b zfs.Dataset) int {
		return cmp.Or(strings.Compare(future(a), future(b)), cmp.Compare(inventory.MarksOf(b).Epoch, inventory.MarksOf(a).Epoch))
	})
	for _, d := range list {
		m, from := inventory.MarksOf(d), d.Local(naming.MarkFrom)
		l := Leaving{Dataset: d, Name: d.Name, Active: m.Role == inventory.RolePrimary, AsBefore: m.Role == "" && from != ""}
		switch dir := path.Base(path.Dir(d.Name)); {
		case m.Replica == "" || dir == inventory.StagingDir:
		case dir == inventory.DivergentDir:
			aside = append(aside, d.Name)
		case from == "" || d.Local(naming.MarkPlace) != "" || taken[from] || !taken[path.Dir(from)]:
			all = append(all, l)
		default:
			taken[from], l.Name = true, from
			all = append(all, l)
		}
	}
	markClosed(all, list)
	return all, aside, nil
}

// markClosed sets Leaving.Closed. The mode of a dataset that is not mounted would not protect those below it.
// pool has all datasets, since an earlier attempt may have given the upper one back.
func markClosed(all []Leaving, pool []zfs.Dataset) {
	var closed []string
	for _, d := range pool {
		staysMounted := d.Mounted && inventory.MarksOf(d).Replica == ""
		if lacksProperties(d) && !staysMounted {
			closed = append(closed, d.Name+"/")
		}
	}
	for i, l := range all {
		isAbove := func(name string) bool { return strings.HasPrefix(l.Dataset.Name+"/", name) }
		all[i].Closed = !l.Active && slices.ContainsFunc(closed, isAbove)
	}
}

// Stays reports whether the dataset remains mounted while it is given back.
func (l Leaving) Stays() bool { return l.Active && l.InPlace() || l.OfBackup() }

// OfBackup reports whether the dataset is the source or the copy of a backup. It only loses its marks.
func (l Leaving) OfBackup() bool { return inventory.KindOf(l.Dataset) != "" }

// InPlace reports whether the dataset is a replica in place.
func (l Leaving) InPlace() bool { return l.Dataset.Local(naming.MarkPlace) != "" }

// ShareID returns the share in the dataset's marks.
func (l Leaving) ShareID() string { return inventory.MarksOf(l.Dataset).Share }

// ReplicaID returns the replica in the dataset's marks.
func (l Leaving) ReplicaID() string {
	return strings.TrimPrefix(inventory.MarksOf(l.Dataset).Replica, naming.ReleasedPrefix)
}

// LosesExports reports whether the dataset had sharenfs or sharesmb before its adoption, and does not get them back.
// Clients of the share would otherwise be served an outdated copy.
func (l Leaving) LosesExports() bool {
	before, _ := OriginalOf(l.Dataset) // GiveBack reports a damaged mark
	return !l.Active && !l.AsBefore && before.Props[zfs.PropReadOnly] != on && len(before.Exports()) > 0
}

// Base returns the base dataset of the agent that had the replica, or "" if the dataset does not show it.
func (l Leaving) Base() string {
	pool, _, _ := strings.Cut(l.Dataset.Name, "/")
	switch {
	case l.InPlace() || inventory.KindOf(l.Dataset) == inplace.Source:
		return path.Join(pool, cmp.Or(l.Dataset.Local(naming.MarkPlace), l.Dataset.Local(naming.MarkSource)))
	case path.Base(l.Dataset.Name) == inventory.MarksOf(l.Dataset).Replica:
		return path.Dir(l.Dataset.Name)
	}
	return ""
}

// GiveBack turns the replicas into plain datasets, and keeps all their snapshots. all is in the order of PlanLeave.
// It continues after a failure. unmounted has the errors of the copies that it could not mount. The agent must not
// be running. After an interruption, call PlanLeave and GiveBack again.
func GiveBack(ctx context.Context, e Engine, all []Leaving) (unmounted []error, err error) {
	failed := map[int]error{}
	for i, l := range slices.Backward(all) {
		failed[i] = l.prepare(ctx, e)
	}
	for i, l := range all { // a parent's properties may remount its children, so none is mounted before all have theirs
		if failed[i] == nil {
			all[i].Dataset, failed[i] = l.home(e).GiveBack(ctx, l.Dataset, l.Name)
		}
	}
	for i, l := range all {
		if failed[i] == nil && WasMounted(l.Dataset) {
			if failed[i] = e.Mount(ctx, l.Name); failed[i] != nil && !l.Active {
				unmounted, failed[i] = append(unmounted, failed[i]), nil
			}
		}
		if failed[i] == nil {
			failed[i] = Unmark(ctx, e, l.Dataset)
		}
		if failed[i] != nil {
			err = errors.Join(err, fmt.Errorf("give %s back: %w", l.Name, failed[i]))
		}
	}
	return unmounted, err
}

func (l Leaving) home(e Engine) Home {
	c := Config{Engine: e, Replica: l.ReplicaID(), Kind: inventory.KindOf(l.Dataset)}
	if l.InPlace() {
		c.Dataset = l.Dataset.Name
	}
	return Of(c)
}

// prepare removes tarn's holds, bookmarks and partial receive, records the properties that the dataset is to have,
// and unmounts it unless it stays.
func (l Leaving) prepare(ctx context.Context, e Engine) error {
	d := l.Dataset
	untouched := l.AsBefore || strings.HasPrefix(inventory.MarksOf(d).Replica, naming.ReleasedPrefix)
	if !untouched {
		if d.ResumeToken != "" && inventory.KindOf(d) != inplace.Source {
			if err := e.AbortReceive(ctx, d.Name); err != nil {
				return err
			}
		}
		versions, err := e.Versions(ctx, d.Name)
		for _, v := range versions {
			err = errors.Join(err, Untie(ctx, e, v, l.ReplicaID()))
		}
		if err != nil || l.OfBackup() {
			return err
		}
		if err := l.settle(ctx, e); err != nil {
			return err
		}
	}
	if !untouched && !l.Stays() || l.Name != d.Name {
		return e.Unmount(ctx, d.Name, false)
	}
	return nil
}

// settle overwrites the dataset's record of its former properties with those that it is to have after
// leaving, so that GiveBack applies them.
func (l Leaving) settle(ctx context.Context, e Engine) error {
	d := l.Dataset
	to, err := OriginalOf(d)
	if err != nil {
		return err
	}
	wasCopy := d.Local(naming.MarkWas) != "" && to.Props[zfs.PropReadOnly] == on
	if l.Name != d.Local(naming.MarkFrom) || l.Stays() && d.Mountpoint != to.Path { // it keeps its current mountpoint
		now, err := ReadOriginal(ctx, e, d)
		if err != nil {
			return err
		}
		to = Original{Props: map[string]string{zfs.PropReadOnly: off}, Path: d.Mountpoint, Mounted: true} // it would inherit readonly=on from its parent
		for _, name := range []string{zfs.PropMountpoint, zfs.PropShareNFS, zfs.PropShareSMB} {
			if own := now.Props[name]; own != "" {
				to.Props[name] = own
			}
		}
	}
	switch {
	case !l.Active:
		to.Props[zfs.PropReadOnly] = on
		if !wasCopy { // it may also inherit an export
			to.Props[zfs.PropShareNFS], to.Props[zfs.PropShareSMB] = off, off
		}
	case to.Props[zfs.PropReadOnly] == on:
		to.Props[zfs.PropReadOnly] = off
	}
	// The copy of a member may have been unmounted with its parent before its state was recorded.
	automatic := inventory.TreeOf(d) != "" && cmp.Or(to.Props[zfs.PropCanMount], on) == on
	to.Mounted = (to.Mounted || l.Active || automatic) && to.Path != "" && (!d.Encrypted || d.KeyLoaded)
	if l.Closed && to.Props[zfs.PropCanMount] != off {
		to.Mounted, to.Props[zfs.PropCanMount] = false, noauto
	}
	return e.Set(ctx, d.Name, map[string]string{naming.MarkWas: to.String()})
}
