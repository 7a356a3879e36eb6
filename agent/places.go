package agent

import (
	"tarn/agent/datasethome"
	"tarn/agent/foreign"
	"tarn/agent/hostparts"
	"tarn/agent/privsep"
	"tarn/agent/workers"
)

// rootRecord is root's record of places and bind mounts.
type rootRecord interface {
	datasethome.Places
	foreign.Tender
}

// newWays returns the watch of foreign exports and bind mounts. Both results are nil if the datasets have no paths.
func newWays(cfg Config, root foreign.Tender, replicas foreign.Replicas) (*foreign.Watch, *foreign.Binds) {
	if !hostparts.HasPaths(cfg) {
		return nil, nil
	}
	binds := foreign.NewBinds(root, cfg.Logger)
	return &foreign.Watch{Kernel: hostparts.KernelConfig(cfg.Export), Replicas: replicas, Binds: binds}, binds
}

// openPlaces returns the record of places: the helper's, or the agent's own.
func openPlaces(cfg Config, storage hostparts.Storage, replicas workers.View, exports func() hostparts.Exporter) (rootRecord, error) {
	if cfg.Helper.Socket != "" {
		return privsep.Client{Socket: cfg.Helper.Socket}, nil
	}
	settings := hostparts.PlaceConfig(cfg, storage)
	settings.Unexported = hostparts.Unexported(cfg, exports)
	settings.Taken = func() (dirs []string) {
		for _, as := range replicas.Assignments() {
			if cfg.Layout().Place(as) == "" {
				dirs = append(dirs, replicas.Report(as.GetReplicaId()).GetMountpoint())
			}
		}
		return dirs
	}
	return hostparts.OpenRecordOfPlaces(cfg, settings)
}
