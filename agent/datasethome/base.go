package datasethome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"

	"tarn/agent/inplace"
	"tarn/zfs"
)

// belowBase is the Home of a dataset that is named after its replica. The other homes build on it.
type belowBase struct{ Config }

func (h belowBase) name() string { return cmp.Or(h.Dataset, path.Join(h.Base, h.Replica)) }

func (belowBase) Claim(context.Context, string, bool) error { return nil }
func (belowBase) Release(context.Context) error             { return nil }
func (belowBase) Verify(context.Context) error              { return nil }
func (belowBase) NewProperties() map[string]string          { return nil }
func (belowBase) Succeed(context.Context, string) error     { return nil }

func (h belowBase) Install(ctx context.Context, from string) error {
	return h.Engine.Rename(ctx, from, h.name())
}

func (h belowBase) Mount(ctx context.Context, name string) error {
	if err := h.makeDirectory(ctx); err != nil {
		return err
	}
	return h.Engine.Mount(ctx, name)
}

// makeDirectory comes before ZFS, which would make the directory of the base open to all.
func (h belowBase) makeDirectory(ctx context.Context) error {
	if h.Dataset != "" || h.Places == nil {
		return nil
	}
	return h.Places.Do(ctx, inplace.MakeBase, inplace.Place{Replica: h.Replica, Dataset: h.Base})
}

func (h belowBase) Unmount(ctx context.Context, name string, force bool) error {
	return h.Engine.Unmount(ctx, name, force)
}

func (h belowBase) Replay(ctx context.Context) error {
	if err := h.Engine.Mount(ctx, h.name()); err != nil {
		return err
	}
	return h.Engine.Unmount(ctx, h.name(), false)
}

func (h belowBase) PutAside(ctx context.Context, to string) error { return h.rename(ctx, h.name(), to) }

func (h belowBase) CarryProperties(ctx context.Context, aside string) error {
	if h.Places == nil {
		return nil
	}
	return h.Places.Do(ctx, inplace.Carry, inplace.Place{Replica: h.Replica, Dataset: aside})
}

func (h belowBase) rename(ctx context.Context, from, to string) error {
	if h.BeforeRename != nil {
		prepared, end := context.WithCancel(ctx)
		defer end()
		if err := h.BeforeRename(prepared); err != nil {
			return err
		}
	}
	return h.Engine.Rename(ctx, from, to)
}

// Adopt leaves the dataset unmounted and read-only, until the rules of its role change that.
func (h belowBase) Adopt(ctx context.Context, d zfs.Dataset, marks map[string]string, _ bool) error {
	if err := h.makeDirectory(ctx); err != nil {
		return err
	}
	before, err := OriginalOf(d)
	if err != nil {
		return err
	}
	marks[zfs.PropReadOnly], marks[zfs.PropCanMount] = on, noauto
	for _, name := range before.Exports() {
		marks[name] = off
	}
	if err := h.Engine.Set(ctx, d.Name, marks); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	if _, err = h.Engine.Dataset(ctx, h.Base); errors.Is(err, zfs.ErrNotExist) { // checked first, because the root helper refuses to create an existing one
		err = CreateParent(ctx, h.Engine, h.Base)
	}
	if err != nil {
		return fmt.Errorf("make room: %w", err)
	}
	return h.moveIn(ctx, d.Name)
}

// moveIn gives a dataset the replica's name. It first sets locally the inherited or default properties, such as
// acltype, whose values would change there. A storage property that is at its default follows the new parent.
func (h belowBase) moveIn(ctx context.Context, from string) error {
	parent := path.Dir(h.name())
	now, err := h.Engine.AllProperties(ctx, from, false)
	there, unread := h.Engine.AllProperties(ctx, parent, false)
	pinned := map[string]string{}
	for prop, p := range now[from] {
		chosen := p.Source == zfs.SourceInherited || p.Source == zfs.SourceDefault && zfs.ClassOf(prop) != zfs.ClassStorage
		if chosen && p.Value != there[parent][prop].Value && zfs.Travels(prop, p.Value) {
			pinned[prop] = p.Value
		}
	}
	if err = errors.Join(err, unread); err == nil && len(pinned) > 0 {
		err = h.Engine.Set(ctx, from, pinned)
	}
	if err != nil {
		return fmt.Errorf("keep inherited properties: %w", err)
	}
	return h.Engine.Rename(ctx, from, h.name())
}

// CreateParent creates a dataset that only holds others, such as the base or .staging, unless it exists.
func CreateParent(ctx context.Context, e Engine, name string) error {
	if err := e.Create(ctx, name, map[string]string{zfs.PropCanMount: off, zfs.PropReadOnly: on}, true); !errors.Is(err, zfs.ErrExists) {
		return err
	}
	return nil
}
