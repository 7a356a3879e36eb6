package inventory

import (
	"context"
	"maps"
	"slices"

	"tarn/zfs"
)

// lister lists several roots at once, with all below them. It leaves out those that are missing.
type lister interface {
	Revision(pool string) zfs.Revision
	Changes(pool string) zfs.Revision
	// Each lists only the named datasets.
	Each(ctx context.Context, names []string) ([]zfs.Dataset, error)
	DatasetsOf(ctx context.Context, roots []string) ([]zfs.Dataset, error)
	VersionsOf(ctx context.Context, roots []string) (map[string][]zfs.Version, error)
	PropertiesOf(ctx context.Context, roots []string, properties ...string) (map[string]zfs.Properties, error)
}

var _ lister = (*zfs.Host)(nil)

// inTurn is the lister for an engine whose calls start no process.
type inTurn struct{ Engine }

// Revision implements lister.
func (inTurn) Revision(string) zfs.Revision { return 0 }

// Changes implements lister.
func (inTurn) Changes(string) zfs.Revision { return 0 }

// Each implements lister.
func (e inTurn) Each(ctx context.Context, names []string) ([]zfs.Dataset, error) {
	return each(names, func(name string) (zfs.Dataset, error) { return e.Dataset(ctx, name) })
}

// DatasetsOf implements lister.
func (e inTurn) DatasetsOf(ctx context.Context, roots []string) ([]zfs.Dataset, error) {
	lists, err := each(roots, func(root string) ([]zfs.Dataset, error) { return e.Datasets(ctx, root) })
	return slices.Concat(lists...), err
}

// VersionsOf implements lister.
func (e inTurn) VersionsOf(ctx context.Context, roots []string) (map[string][]zfs.Version, error) {
	return merged(each(roots, func(root string) (map[string][]zfs.Version, error) { return e.VersionsBelow(ctx, root) }))
}

// PropertiesOf implements lister.
func (e inTurn) PropertiesOf(ctx context.Context, roots []string, _ ...string) (map[string]zfs.Properties, error) {
	return merged(each(roots, func(root string) (map[string]zfs.Properties, error) { return e.AllProperties(ctx, root, true) }))
}

// each reads the named datasets that exist.
func each[T any](names []string, read func(name string) (T, error)) (all []T, _ error) {
	for _, name := range names {
		if one, err := read(name); err == nil {
			all = append(all, one)
		} else if zfs.Ignore(err, zfs.ErrNotExist) != nil {
			return nil, err
		}
	}
	return all, nil
}

func merged[T any](parts []map[string]T, err error) (map[string]T, error) {
	all := map[string]T{}
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all, err
}
