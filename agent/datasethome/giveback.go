package datasethome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tarn/agent/barrier"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
)

// GiveBack prefixes tarn:replica with naming.ReleasedPrefix once the properties are back. A retry after a crash
// therefore still finds the dataset, and does not restore properties from a record that is half deleted.
func (h belowBase) GiveBack(ctx context.Context, d zfs.Dataset, name string) (_ zfs.Dataset, err error) {
	if name != d.Name {
		if err := h.rename(ctx, d.Name, name); err != nil {
			return d, err
		}
	}
	released := naming.ReleasedPrefix + h.Replica
	if d, err = h.Engine.Dataset(ctx, name); err != nil || d.Local(naming.MarkReplica) == released {
		return d, err
	}
	if err := cmp.Or(h.restoreMountUnit(ctx, d), h.restoreProperties(ctx, d), h.restoreQuotas(ctx, d)); err != nil {
		return d, err
	}
	return d, h.Engine.Set(ctx, name, map[string]string{naming.MarkReplica: released})
}

// WasMounted reports whether a dataset is to be mounted when it has been given back. ZFS mounts no legacy dataset.
func WasMounted(d zfs.Dataset) bool {
	before, _ := OriginalOf(d) // GiveBack reports a damaged mark
	return before.Mounted && before.Path != "" && inventory.KindOf(d) == "" && !wouldLetAccountsIn(d)
}

// wouldLetAccountsIn reports whether a dataset is unmounted, and lacks the barrier or an access property that it has
// noted. It keeps canmount=noauto when it is given back, and the note of the barrier, which the members of its tree inherit.
func wouldLetAccountsIn(d zfs.Dataset) bool {
	hasBarrier := barrier.Above(d.Mountpoint).Matches(barrier.Parse(d.User[zfs.PropBarrier].Value))
	return !d.Mounted && (!hasBarrier || lacksProperties(d))
}

func lacksProperties(d zfs.Dataset) bool { return inventory.MarksOf(d).Lacks(d.User) != "" }

// Unmark removes tarn's marks from a dataset that has been given back, tarn:replica last.
func Unmark(ctx context.Context, e Engine, d zfs.Dataset) error {
	staying := []string{naming.MarkReplica, naming.Exclude, zfs.PropRecorded}
	if inventory.KindOf(d) == inplace.Source { // it may be excluded from a tree that moves
		staying = append(staying, zfs.PropSpared, naming.MarkDeferred, naming.MarkSettings)
	}
	if wouldLetAccountsIn(d) {
		staying = append(staying, zfs.PropBarrier)
	}
	if lacksProperties(d) { // for a later adoption
		staying = append(staying, properties.Mark)
	}
	marks := slices.DeleteFunc(slices.Sorted(maps.Keys(d.User)), func(name string) bool {
		own := d.User[name].Source == zfs.SourceLocal || d.User[name].Source == zfs.SourceReceived
		return !own || !strings.HasPrefix(name, naming.MarkPrefix) || slices.Contains(staying, name)
	})
	for _, name := range append(marks, naming.MarkReplica) {
		if err := e.Inherit(ctx, d.Name, name); err != nil {
			return fmt.Errorf("remove property: %w", err)
		}
	}
	return nil
}

func (h belowBase) restoreMountUnit(ctx context.Context, d zfs.Dataset) error {
	switch d.Local(naming.MarkIgnoreWas) {
	case "":
		return nil
	case off:
		return h.Engine.Set(ctx, d.Name, map[string]string{zfs.PropSystemdIgnore: off})
	}
	return h.Engine.Inherit(ctx, d.Name, zfs.PropSystemdIgnore)
}

// restoreProperties restores the recorded properties. A dataset that tarn created has no record; it keeps its
// mountpoint and the properties that tarn does not manage.
func (h belowBase) restoreProperties(ctx context.Context, d zfs.Dataset) error {
	before, err := OriginalOf(d)
	if err != nil {
		return err
	}
	adopted, names := d.Local(naming.MarkWas) != "", append(Managed(), before.inheritedRights()...)
	if h.Dataset != "" && adopted && !h.NoPaths {
		names = append(names, zfs.PropShareNFS, zfs.PropShareSMB)
	}
	var staying []string
	if !adopted || h.Dataset != "" && d.Mounted { // setting or inheriting a mountpoint unmounts the dataset, even if the value stays the same
		staying = append(staying, zfs.PropMountpoint)
	}
	if !h.NoPaths && wouldLetAccountsIn(d) {
		staying = append(staying, zfs.PropCanMount)
	}
	if d.Local(naming.MarkTree) != "" { // see restoreQuotas
		staying = append(staying, zfs.PropQuota, zfs.PropRefQuota)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(staying, name) || before.Props[name] != "" })
	maps.DeleteFunc(before.Props, func(name, _ string) bool { return slices.Contains(staying, name) })
	if len(before.Props) > 0 {
		if err := h.Engine.Set(ctx, d.Name, before.Props); err != nil {
			return fmt.Errorf("put properties back: %w", err)
		}
	}
	for _, name := range names {
		if err := h.reset(ctx, d.Name, name); err != nil {
			return fmt.Errorf("put property %s back: %w", name, err)
		}
	}
	return nil
}

// restoreQuotas sets the share's quotas that are not in force on the dataset. It leaves out those that do not fit.
func (h belowBase) restoreQuotas(ctx context.Context, d zfs.Dataset) error {
	for name, assignment := range properties.Waiting(d).Each() {
		err := h.Engine.Set(ctx, d.Name, assignment)
		if err != nil && !errors.Is(err, zfs.ErrNoSpace) && !errors.Is(err, zfs.ErrQuota) && !errors.Is(err, zfs.ErrInvalid) {
			return fmt.Errorf("put property %s back: %w", name, err)
		}
	}
	return nil
}

// reset inherits a property, or sets its default if it cannot be inherited.
func (h belowBase) reset(ctx context.Context, dataset, prop string) error {
	if value := map[string]string{zfs.PropQuota: none, zfs.PropRefQuota: none, zfs.PropCanMount: on}[prop]; value != "" {
		return h.Engine.Set(ctx, dataset, map[string]string{prop: value})
	}
	return h.Engine.Inherit(ctx, dataset, prop)
}
