package hostparts

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path"
	"path/filepath"

	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/privsep"
	"tarn/agent/replicate"
	"tarn/agent/units"
)

// PlaceConfig returns the configuration of the record of places. storage must run as root.
func PlaceConfig(cfg conf.Config, storage Storage) inplace.Config {
	unprivileged, bases := cfg.Helper.Socket != "", map[string]string{}
	for _, pool := range cfg.Pools {
		bases[cfg.Layout().Root(pool.Name)] = filepath.Clean(cmp.Or(pool.Mountpoint, "/"+cfg.Layout().Root(pool.Name)))
	}
	return inplace.Config{
		Dir: cfg.RootDir(), Engine: storage, Bases: bases, NoPaths: cfg.Storage == conf.StorageDir,
		Secrets:     []string{cfg.PKIDir, cfg.Encryption.KeyDir, cfg.DataDir, "/etc/tarn", "/var/lib/tarn"}, // the last two are the package's, with a node's keys
		ClosesBases: cfg.ClosesBases(), Unprivileged: unprivileged, OnlyAllowed: unprivileged && !cfg.Helper.Adopt,
		Unsealed: func(dir string, err error) {
			cmp.Or(cfg.Logger, slog.Default()).Warn("programs can write into the directory while its share is not mounted", "path", dir, "err", err)
		},
	}
}

// OpenRecordOfPlaces opens root's record, and first gives it the new names of renamed pools.
func OpenRecordOfPlaces(cfg conf.Config, settings inplace.Config) (*inplace.Store, error) {
	for _, p := range cfg.Pools {
		if _, reused := cfg.Layout().Pool(p.FormerName); p.FormerName != "" && !reused {
			if err := inplace.RenamePool(settings.Dir, p.FormerName, p.Name); err != nil {
				return nil, err
			}
		}
	}
	return inplace.Open(settings)
}

func Recall(ctx context.Context, cfg conf.Config, pools []conf.PoolConfig) error {
	storage, err := RootStorage(cfg)
	if err != nil {
		return err
	}
	places, err := inplace.Open(PlaceConfig(cfg, storage))
	if err != nil {
		return errors.Join(err, storage.Close())
	}
	var errs []error
	for _, pool := range pools {
		list, err := storage.Datasets(ctx, pool.Name)
		errs = append(errs, UnlessMissing(err))
		for _, d := range list {
			name, assignments := datasethome.Assignments(d)
			if id, kind := inventory.HeldBy(d, cfg.Layout().Root(pool.Name)), inventory.KindOf(d); id != "" && kind != "" {
				errs = append(errs, places.Recall(inplace.Record{Replica: id, Dataset: d.Name, Tree: inventory.TreeOf(d), Kind: kind, GUID: d.GUID, Volume: d.Volume}))
			} else if id != "" {
				errs = append(errs, places.Recall(inplace.Record{Replica: id, Dataset: d.Name, Path: d.Mountpoint, Tree: inventory.TreeOf(d), GUID: d.GUID, Original: assignments}))
			} else if name != "" && path.Dir(d.Name) == cfg.Layout().Root(pool.Name) {
				errs = append(errs, places.PutRenamed(name, inplace.Record{Renaming: inplace.Taken, Found: d.Mountpoint, Original: assignments}, privsep.CheckPath))
			}
		}
	}
	return errors.Join(append(errs, storage.Close())...)
}

// Targets are the systemd targets of the host's shares; see units.Targets.
type Targets interface {
	replicate.Targets
	Unbound(ctx context.Context, replica string, mountpoints []string) ([]string, error)
}

// OpenTargets returns the helper's targets, or the agent's own.
func OpenTargets(cfg conf.Config) Targets {
	if cfg.Helper.Socket != "" {
		return privsep.Targets{Socket: cfg.Helper.Socket}
	}
	return units.OfHost()
}
