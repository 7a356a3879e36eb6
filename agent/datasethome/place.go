package datasethome

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"

	"tarn/agent/inplace"
	"tarn/agent/naming"
	"tarn/internal/mountpoint"
	"tarn/zfs"
)

// inPlace is the Home of a dataset with a readable name outside of the base. Users may rename it at any time.
type inPlace struct{ belowBase }

func (h inPlace) Claim(ctx context.Context, dir string, nested bool) error {
	return h.Places.Claim(ctx, inplace.Place{Replica: h.Replica, Dataset: h.Dataset, Path: dir, Tree: h.Tree, Nested: nested, Kind: h.Kind})
}

func (h inPlace) Release(ctx context.Context) error { return h.Places.Release(ctx, h.Replica) }

func (h inPlace) Verify(ctx context.Context) error {
	got, err := h.Engine.Get(ctx, h.Dataset, naming.MarkReplica)
	if mark := got[naming.MarkReplica]; err == nil && (mark.Value != h.Replica || mark.Source != zfs.SourceLocal) {
		return ErrReplaced
	}
	return err
}

// NewProperties makes the dataset harmless, since it inherits nothing from the base.
func (h inPlace) NewProperties() map[string]string {
	props := map[string]string{naming.MarkPlace: path.Base(h.Base)}
	if h.Tree != "" {
		props[naming.MarkTree] = h.Tree
	}
	if !h.NoPaths {
		maps.Copy(props, map[string]string{zfs.PropSetuid: off, zfs.PropDevices: off, zfs.PropShareNFS: off, zfs.PropShareSMB: off})
	}
	return props
}

func (h inPlace) Install(ctx context.Context, from string) error { return h.moveIn(ctx, from) }

func (h inPlace) Mount(ctx context.Context, name string) error {
	return h.uncovered(ctx, func() error { return h.belowBase.Mount(ctx, name) })
}

func (h inPlace) Replay(ctx context.Context) error {
	return h.uncovered(ctx, func() error { return h.belowBase.Replay(ctx) })
}

// uncovered mounts without the cover that a boot has left at the mountpoint. The cover returns unless the dataset stays.
func (h inPlace) uncovered(ctx context.Context, mount func() error) error {
	if h.NoPaths || !mountpoint.AnyCover() {
		return mount()
	}
	d, err := h.Engine.Dataset(ctx, h.Dataset)
	if err != nil || !mountpoint.IsCovered(d.Mountpoint) {
		return mount()
	}
	place := inplace.Place{Replica: h.Replica, Dataset: h.Dataset}
	if err := h.Places.Do(ctx, inplace.Uncover, place); err != nil {
		return err
	}
	defer h.Places.Do(ctx, inplace.Cover, place) //nolint:errcheck // the seal stays
	return mount()
}

// Adopt needs no rename. An active replica stays mounted and writable.
func (h inPlace) Adopt(ctx context.Context, d zfs.Dataset, marks map[string]string, active bool) error {
	have, err := GetKnown(ctx, h.Engine, d.Name, zfs.PropSetuid, zfs.PropDevices)
	if err != nil {
		return err
	}
	maps.Copy(marks, h.NewProperties())
	for _, name := range []string{zfs.PropSetuid, zfs.PropDevices} {
		if KeepsRight(have[name], h.Unprivileged, active) {
			delete(marks, name)
		}
	}
	if marks[zfs.PropCanMount] = noauto; !active {
		marks[zfs.PropReadOnly] = on
	}
	// tarn:place comes last and alone, since old versions of ZFS set one property after the other.
	last := map[string]string{naming.MarkPlace: marks[naming.MarkPlace]}
	delete(marks, naming.MarkPlace)
	for _, props := range []map[string]string{marks, last} {
		if err := h.Engine.Set(ctx, d.Name, props); err != nil {
			return fmt.Errorf("mark dataset: %w", err)
		}
	}
	return nil
}

// KeepsRight reports whether an adopted dataset keeps setuid or devices, whose state is p. staying means
// that the dataset is an active replica in place, which goes on inheriting from its parent.
func KeepsRight(p zfs.Property, unprivileged, staying bool) bool {
	return !unprivileged && (p.Source == zfs.SourceLocal || staying)
}

// inTree is the Home of a dataset of a share group. Root's record of places orders the mounts of a tree.
type inTree struct{ inPlace }

// inTurn performs a task that may have to wait for other datasets of the tree.
func (h belowBase) inTurn(ctx context.Context, op inplace.Op) error {
	err := h.Places.Do(ctx, op, inplace.Place{Replica: h.Replica, Dataset: h.Base, Tree: h.Tree}) // the base names the pool
	if why, waits := errors.AsType[inplace.Refusal](err); waits {
		return fmt.Errorf("%w: %s", ErrWaits, why)
	}
	return err
}

func (h inTree) Mount(ctx context.Context, _ string) error { return h.inTurn(ctx, inplace.Mount) }
func (h inTree) Replay(ctx context.Context) error          { return h.inTurn(ctx, inplace.Replay) }

// AwaitMounts also serves the share of a group whose root is a container, which has its dataset below the base.
func (h belowBase) AwaitMounts(ctx context.Context) error {
	if h.Tree == "" {
		return nil
	}
	return h.inTurn(ctx, inplace.AwaitMounts)
}

func (belowBase) Leave(context.Context)    {}
func (h inTree) Leave(ctx context.Context) { _ = h.inTurn(ctx, inplace.Leave) }

func (h inTree) Unmount(ctx context.Context, name string, force bool) error {
	if err := h.inTurn(ctx, inplace.Clear); err != nil {
		return err
	}
	return h.Engine.Unmount(ctx, name, force)
}

func (h inTree) Succeed(ctx context.Context, aside string) error {
	return h.Places.Do(ctx, inplace.Reunite, inplace.Place{Replica: h.Replica, Dataset: aside})
}
