package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tarn/agent/properties"
	"tarn/zfs"
)

// allProperties reads the properties of one dataset.
func allProperties(ctx context.Context, e Properties, name string) (zfs.Properties, error) {
	all, err := e.AllProperties(ctx, name, false)
	if err != nil {
		return nil, fmt.Errorf("look at properties of %s: %w", name, err)
	}
	return all[name], nil
}

// carrying runs a command that makes a dataset in the place of from, or as its clone. It adds the
// properties that are set on from to props.
func (w *Worker) carrying(ctx context.Context, from string, props map[string]string, run func(props map[string]string) error) error {
	own, err := allProperties(ctx, w.cfg.Engine, from)
	if err != nil {
		return err
	}
	return w.with(properties.Local(own), props, run)
}

// with runs a command with the share's properties beside props. If they are refused, it does with
// those that decide who may use the files, and logs the others.
func (w *Worker) with(share properties.Values, props map[string]string, run func(props map[string]string) error) error {
	all, access := maps.Clone(share), maps.Clone(share)
	maps.DeleteFunc(access, func(name, _ string) bool { return zfs.ClassOf(name) != zfs.ClassAccess })
	maps.Copy(all, props)
	maps.Copy(access, props)
	err := run(all)
	if len(access) == len(all) || !refusedValue(err) {
		return err
	}
	w.log.Warn("some of the share's properties are refused: set them by hand", "properties", slices.Sorted(maps.Keys(share)), "err", err)
	return run(access)
}

// refusedValue reports an error that may be about one property or value, and not about the dataset.
func refusedValue(err error) bool {
	return errors.Is(err, zfs.ErrInvalid) || errors.Is(err, zfs.ErrUnsupported) || errors.Is(err, zfs.ErrPermission) || errors.Is(err, zfs.ErrUnclassified)
}

// pinInherited sets on a dataset the properties that it would stop inheriting below the base, such as
// acltype. The way in which data are stored follows the base, unless the dataset had another.
func (w *Worker) pinInherited(ctx context.Context, name string) error {
	now, err := allProperties(ctx, w.cfg.Engine, name)
	base, unread := allProperties(ctx, w.cfg.Engine, w.l.root())
	if err = errors.Join(err, unread); err != nil {
		return err
	}
	pinned := map[string]string{}
	for prop, p := range now {
		chosen := p.Source == zfs.SourceInherited || p.Source == zfs.SourceDefault && zfs.ClassOf(prop) != zfs.ClassStorage
		if chosen && p.Value != base[prop].Value && zfs.Travels(prop, p.Value) {
			pinned[prop] = p.Value
		}
	}
	if len(pinned) == 0 {
		return nil
	}
	return w.cfg.Engine.Set(ctx, name, pinned)
}
