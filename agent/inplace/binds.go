package inplace

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"

	"tarn/agent/binds"
	"tarn/zfs"
)

func (s *Store) newKeeper() *binds.Keeper {
	return binds.NewKeeper(binds.Config{
		Dir: s.cfg.Dir, Unsealed: s.cfg.Unsealed,
		Replicas: func() binds.Replicas {
			return binds.Replicas{InPlace: withHomes(s.records()), Bases: slices.Collect(maps.Keys(s.cfg.Bases))}
		},
		Destroyed: func(ctx context.Context, dataset string) bool {
			if len(zfs.MountedAt(dataset)) > 0 {
				return false
			}
			_, err := s.cfg.Engine.Datasets(ctx, dataset)
			return errors.Is(err, zfs.ErrNotExist)
		},
	})
}

// TendBinds calls binds.Keeper.Tend for the host's replicas.
func (s *Store) TendBinds(ctx context.Context, event binds.Event, replica string) ([]binds.Bind, error) {
	if s == nil || s.cfg.NoPaths {
		return nil, nil
	}
	return s.binds.Tend(ctx, event, replica)
}

// Homes returns the replicas in place of the record in dir, with their mountpoints.
func Homes(dir string) ([]binds.Dataset, error) {
	all, err := load[Record](filepath.Join(dir, recordFile))
	return withHomes(all), err
}

func withHomes(records map[string]Record) (all []binds.Dataset) {
	for _, r := range records {
		if r.Kind == "" && r.Dataset != "" {
			all = append(all, binds.Dataset{Name: r.Dataset, Home: r.mountpoint(), Replica: r.Replica})
		}
	}
	return all
}
