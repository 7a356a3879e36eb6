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

// withLocalProps calls run with props plus the properties that are set locally on the dataset from. It is
// used when a new dataset replaces from or is cloned from it. Rejected properties are handled as in
// withShareProps.
func (w *Worker) withLocalProps(ctx context.Context, from string, props map[string]string, run func(props map[string]string) error) error {
	own, err := allProperties(ctx, w.cfg.Engine, from)
	if err != nil {
		return err
	}
	return w.withShareProps(properties.Local(own), props, run)
}

// withShareProps calls run with props plus the share's properties. If ZFS rejects those, it logs a warning and
// calls run again with props plus only the share's access properties, which decide who may use the
// files.
func (w *Worker) withShareProps(share properties.Values, props map[string]string, run func(props map[string]string) error) error {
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

// refusedValue reports whether err may mean that a property or its value was rejected, rather than
// that something is wrong with the dataset.
func refusedValue(err error) bool {
	return errors.Is(err, zfs.ErrInvalid) || errors.Is(err, zfs.ErrUnsupported) || errors.Is(err, zfs.ErrPermission) || errors.Is(err, zfs.ErrUnclassified)
}
