package agent

import (
	"tarn/agent/conf"
	"tarn/agent/home"
	"tarn/agent/hostparts"
	"tarn/agent/privsep"
	"tarn/agent/workers"
)

// openPlaces returns the record of places: the helper's, or the agent's own.
func openPlaces(cfg Config, storage conf.Storage, replicas workers.View) (home.Places, error) {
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
