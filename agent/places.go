package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"

	"tarn/agent/home"
	"tarn/agent/inventory"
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
		Secrets:      []string{c.PKIDir, c.Encryption.KeyDir, c.DataDir, "/etc/tarn", "/var/lib/tarn"}, // the last two are the package's, with a node's keys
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

// targets are the systemd targets of the host's shares; see units.Targets.
type targets interface {
	replicate.Targets
	Unbound(ctx context.Context, replica string, mountpoints []string) ([]string, error)
}

// openTargets returns the helper's targets, or the agent's own.
func openTargets(cfg Config) targets {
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
	if err = errors.Join(err, storage.Close()); err != nil || !tree && cfg.Helper.Adopt && !place.IsSystemPath(inventory.PathOf(d)) {
		return takeBack, err
	}
	if err := AllowDataset(cfg, dataset, inventory.PathOf(d), tree); err != nil {
		return takeBack, err
	}
	return func() error { return place.Disallow(cfg.rootDir(), dataset, tree) }, nil
}

// AllowBackup records root's consent to a backup of a dataset or a tree. takeBack restores the former consent.
func AllowBackup(cfg Config, dataset string, tree, withKeys bool) (takeBack func() error, err error) {
	pool, _, _ := strings.Cut(dataset, "/")
	if _, ok := cfg.pool(pool); !ok {
		return func() error { return nil }, fmt.Errorf("%s is on no pool that this host uses: `tarn setup --pool %s` adds it", dataset, pool)
	}
	set := func(c place.Consent) (place.Consent, error) { return place.SetConsent(cfg.rootDir(), dataset, tree, c) }
	former, err := set(map[bool]place.Consent{false: place.Backup, true: place.BackupWithKeys}[withKeys])
	takeBack = func() error { _, err := set(former); return err }
	if former == place.BackupWithKeys { // a repeated command does not narrow it
		err = takeBack()
	}
	return takeBack, err
}

// ForgetBackups ends the agent's rights to all sources of backups. It requires root, and a helper that is stopped.
func ForgetBackups(cfg Config) error { return place.ForgetSources(cfg.rootDir()) }

// HandNewTree is AllowDataset for a tree that a recovery makes. Root has to allow a directory of the system by itself.
func HandNewTree(cfg Config, dataset, dir string) error {
	if cfg.Helper.Socket == "" || place.Handed(cfg.rootDir(), dataset, true) || place.IsSystemPath(dir) {
		return nil
	}
	return AllowDataset(cfg, dataset, dir, true)
}

// datasetOf returns the dataset of an assigned replica, or "".
func (w *workers) datasetOf(replicaID string) string {
	if as := w.assignment(replicaID); as != nil {
		return w.cfg.dataset(as)
	}
	return ""
}

// unlessMissing returns nil if err says that there is no file system of that name.
func unlessMissing(err error) error {
	return zfs.Ignore(zfs.Ignore(err, zfs.ErrNotExist), zfs.ErrInvalid)
}
