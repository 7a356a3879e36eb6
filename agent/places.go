package agent

import (
	"tarn/agent/conf"
	"tarn/agent/home"
	"tarn/agent/hostparts"
	"tarn/agent/privsep"
)

// openPlaces returns the record of places: the helper's, or the agent's own.
func openPlaces(cfg Config, storage conf.Storage, replicas View) (home.Places, error) {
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

// DatasetOf returns the dataset of an assigned replica, or "".
func (w *workers) DatasetOf(replicaID string) string {
	if as := w.Assignment(replicaID); as != nil {
		return w.cfg.Dataset(as)
	}
	return ""
}
