package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/home"
	"tarn/agent/place"
	"tarn/agent/privsep"
	"tarn/agent/replicate"
	"tarn/agent/units"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// place returns the name of an assigned replica's dataset if that is in place, and otherwise "".
func (c Config) place(as *tarnv1.Assignment) string {
	if strings.HasPrefix(as.GetDataset(), c.root(as.GetPool())+"/") {
		return ""
	}
	return as.GetDataset()
}

// rootDir returns the data directory of the process that runs as root.
func (c Config) rootDir() string {
	if c.Helper.Socket != "" {
		return c.Helper.DataDir
	}
	return c.DataDir
}

// placeConfig returns the configuration of the record of places. storage must run as root.
func (c Config) placeConfig(storage Storage) place.Config {
	unprivileged, bases := c.Helper.Socket != "", map[string]string{}
	for _, pool := range c.Pools {
		bases[c.root(pool.Name)] = filepath.Clean(cmp.Or(pool.Mountpoint, "/"+c.root(pool.Name)))
	}
	return place.Config{
		Dir: c.rootDir(), Engine: storage, Bases: bases, NoPaths: c.Storage == StorageDir,
		Unprivileged: unprivileged, OnlyAllowed: unprivileged && !c.Helper.Adopt,
		Unsealed: func(dir string, err error) {
			cmp.Or(c.Logger, slog.Default()).Warn("programs can write into the directory while its share is not mounted", "path", dir, "err", err)
		},
	}
}

// openPlaces returns the record of places: the helper's, or the agent's own.
func openPlaces(cfg Config, storage Storage, workers *workers) (home.Places, error) {
	if cfg.Helper.Socket != "" {
		return privsep.Client{Socket: cfg.Helper.Socket}, nil
	}
	settings := cfg.placeConfig(storage)
	settings.Taken = func() (dirs []string) {
		for _, as := range workers.assignments() {
			if cfg.place(as) == "" {
				dirs = append(dirs, workers.report(as.GetReplicaId()).GetMountpoint())
			}
		}
		return dirs
	}
	return cfg.openRecordOfPlaces(settings)
}

// openTargets returns the systemd targets of the host's shares: the helper's, or the agent's own.
func openTargets(cfg Config) replicate.Targets {
	if cfg.Helper.Socket != "" {
		return privsep.Targets{Socket: cfg.Helper.Socket}
	}
	return units.OfHost()
}

// rootStorage opens the ZFS engine without the helper.
func rootStorage(cfg Config) (Storage, error) {
	cfg.Helper.Socket = ""
	return openZFS(cfg, nil)
}

// AllowDataset records that root lets tarn keep a dataset in place, mounted at dir. With tree
// that includes all datasets below it.
func AllowDataset(cfg Config, dataset, dir string, tree bool) error {
	pool, _, _ := strings.Cut(dataset, "/")
	if _, ok := cfg.pool(pool); !ok {
		return fmt.Errorf("%s is on no pool that this host uses: give the dataset's full name first, and then its path", dataset)
	}
	return place.Allow(cfg.rootDir(), dataset, dir, tree)
}

// Hand is AllowDataset for an existing dataset or tree at its present mountpoint, if that needs root's consent.
// takeBack undoes it, unless it had been allowed before.
func Hand(ctx context.Context, cfg Config, dataset string, tree bool) (takeBack func() error, err error) {
	takeBack = func() error { return nil }
	if cfg.Helper.Socket == "" || place.Handed(cfg.rootDir(), dataset, tree) {
		return takeBack, nil
	}
	storage, err := rootStorage(cfg)
	if err != nil {
		return takeBack, err
	}
	d, err := storage.Dataset(ctx, dataset)
	if err = errors.Join(err, storage.Close()); err != nil || !tree && cfg.Helper.Adopt && !place.IsSystemPath(replicate.PathOf(d)) {
		return takeBack, err
	}
	if err := AllowDataset(cfg, dataset, replicate.PathOf(d), tree); err != nil {
		return takeBack, err
	}
	return func() error { return place.Disallow(cfg.rootDir(), dataset, tree) }, nil
}

// HandNewTree is AllowDataset for a tree that a recovery makes. Root has to allow a directory of the system by itself.
func HandNewTree(cfg Config, dataset, dir string) error {
	if cfg.Helper.Socket == "" || place.Handed(cfg.rootDir(), dataset, true) || place.IsSystemPath(dir) {
		return nil
	}
	return AllowDataset(cfg, dataset, dir, true)
}

// inPlace returns the ids of the assigned replicas that are in place on a pool, by their datasets.
func (w *workers) inPlace(pool string) map[string]string {
	ids := map[string]string{}
	for _, as := range w.assignments() {
		if name := w.cfg.place(as); name != "" && as.GetPool() == pool {
			ids[name] = as.GetReplicaId()
		}
	}
	return ids
}

// datasetOf returns the dataset of an assigned replica, or "".
func (w *workers) datasetOf(replicaID string) string {
	if as := w.assignment(replicaID); as != nil {
		return w.cfg.dataset(as)
	}
	return ""
}

// replicaListing is the storage for the tasks that look at all replicas of a pool: its listings of the
// base have the replicas in place, too.
type replicaListing struct {
	*hostStorage
	workers *workers
	root    string
}

// placed returns the replicas in place that a listing of root has to add.
func (l replicaListing) placed(root string) map[string]string {
	if root != l.root {
		return nil
	}
	return l.workers.inPlace(path.Dir(root))
}

// tops returns the datasets whose listings cover the replicas in placed. A tree is listed from its root.
func (l replicaListing) tops(placed map[string]string) (names []string) {
	roots := map[string]bool{}
	for name, id := range placed {
		roots[strings.TrimSuffix(name, "/"+l.workers.assignment(id).GetMemberName())] = true
	}
	for name := range roots {
		above := path.Dir(name)
		for above != "." && !roots[above] {
			above = path.Dir(above)
		}
		if above == "." {
			names = append(names, name)
		}
	}
	return names
}

// Datasets leaves out a dataset that has only the name of a replica in place.
func (l replicaListing) Datasets(ctx context.Context, root string) ([]zfs.Dataset, error) {
	list, err := l.hostStorage.Datasets(ctx, root)
	if err == nil && !strings.HasPrefix(root+"/", l.root+"/") {
		if list = l.onlyOwn(list, l.placed(l.root)); len(list) == 0 || list[0].Name != root {
			return nil, zfs.ErrNotExist
		}
	}
	placed := l.placed(root)
	for _, name := range l.tops(placed) {
		more, failed := l.hostStorage.Datasets(ctx, name)
		list, err = append(list, l.onlyOwn(more, placed)...), errors.Join(err, unlessMissing(failed))
	}
	return list, err
}

// onlyOwn returns the replicas in place of a sorted listing, and their children that have no replica's name.
func (l replicaListing) onlyOwn(list []zfs.Dataset, placed map[string]string) []zfs.Dataset {
	own := map[string]bool{}
	return slices.DeleteFunc(list, func(d zfs.Dataset) bool {
		own[d.Name] = l.isOwn(d)
		return !own[d.Name] && (placed[d.Name] != "" || !own[path.Dir(d.Name)])
	})
}

func (l replicaListing) isOwn(d zfs.Dataset) bool {
	return l.workers.datasetOf(replicate.PlacedBy(d, l.root)) == d.Name
}

// VersionsBelow implements retention.SurveyEngine.
func (l replicaListing) VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error) {
	return withPlaced(l, root, func(name string) (map[string][]zfs.Version, error) { return l.hostStorage.VersionsBelow(ctx, name) })
}

// AllProperties implements pools.PropertyLister.
func (l replicaListing) AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error) {
	return withPlaced(l, root, func(name string) (map[string]zfs.Properties, error) {
		return l.hostStorage.AllProperties(ctx, name, below || name != root)
	})
}

// Shared implements sharer.
func (l replicaListing) Shared(ctx context.Context, root string) (map[string][]string, error) {
	shared, err := withPlaced(l, root, func(name string) (map[string][]string, error) { return l.hostStorage.Shared(ctx, name) })
	for name := range l.placed(root) {
		if _, listed := shared[name]; listed {
			if _, foreign := l.Datasets(ctx, name); foreign != nil {
				delete(shared, name)
			}
		}
	}
	return shared, err
}

// withPlaced returns the listing of root, and adds the entry of each replica in place.
func withPlaced[T any](l replicaListing, root string, list func(root string) (map[string]T, error)) (map[string]T, error) {
	all, err := list(root)
	if err != nil {
		return all, err
	}
	merged := map[string]T{}
	maps.Copy(merged, all)
	placed := l.placed(root)
	for _, top := range l.tops(placed) {
		more, failed := list(top)
		for name, entry := range more {
			if placed[name] != "" {
				merged[name] = entry
			}
		}
		err = errors.Join(err, unlessMissing(failed))
	}
	return merged, err
}

// unlessMissing returns nil if err says that there is no file system of that name.
func unlessMissing(err error) error {
	if errors.Is(err, zfs.ErrNotExist) || errors.Is(err, zfs.ErrInvalid) {
		return nil
	}
	return err
}
