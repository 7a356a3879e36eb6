package agent

import (
	"tarn/agent/conf"
	"tarn/agent/home"
	"tarn/agent/hostparts"
	"tarn/agent/privsep"
	"tarn/agent/ways"
	"tarn/agent/workers"
)

// rootRecord is root's record of places and bind mounts.
type rootRecord interface {
	home.Places
	ways.Tender
}

// newWays returns the watch of foreign exports and bind mounts. Both results are nil if the datasets have no paths.
func newWays(cfg Config, root ways.Tender, replicas ways.Replicas) (*ways.Watch, *ways.Binds) {
	if !hostparts.HasPaths(cfg) {
		return nil, nil
	}
	binds := ways.NewBinds(root, cfg.Logger)
	return &ways.Watch{Kernel: hostparts.KernelConfig(cfg), Replicas: replicas, Binds: binds}, binds
}

// openPlaces returns the record of places: the helper's, or the agent's own.
func openPlaces(cfg Config, storage conf.Storage, replicas workers.View) (rootRecord, error) {
	if cfg.Helper.Socket != "" {
		return privsep.Client{Socket: cfg.Helper.Socket}, nil
	}
	settings := hostparts.PlaceConfig(cfg, storage)
	settings.Taken = func() (dirs []string) {
		for _, as := range replicas.Assignments() {
			if cfg.Place(as) == "" {
				dirs = append(dirs, replicas.Report(as.GetReplicaId()).GetMountpoint())
			}
		}
		return dirs
	}
	return hostparts.OpenRecordOfPlaces(cfg, settings)
}
