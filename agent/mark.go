package agent

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"time"

	"tarn/agent/conf"
	"tarn/internal/durable"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// noteNames keeps conf.NamesFile up to date until ctx ends.
func (a *Agent) noteNames(ctx context.Context) error {
	for noted := a.cfg.ShareNames(); ; _ = loop.Sleep(ctx, time.Second) {
		select {
		case <-ctx.Done():
			return nil
		case <-a.wake.names:
		}
		names := map[string]string{}
		for _, as := range a.workers.Assignments() {
			if as.GetRole() == tarnv1.Role_ROLE_ACTIVE && as.GetMemberName() == "" && a.cfg.Storage == conf.StorageZFS {
				if names[as.GetShareId()] = as.GetShareName(); as.GetContainer() != "" {
					names[as.GetShareId()+conf.RootSuffix] = as.GetContainer()
				}
			}
		}
		if maps.Equal(names, noted) {
			continue
		}
		text, _ := json.Marshal(names) // a map of strings always encodes
		if err := durable.Replace(filepath.Join(a.cfg.DataDir, conf.NamesFile), text); err != nil {
			a.cfg.Logger.Warn("tarn mark finds new shares only by their datasets", "err", err)
			continue
		}
		noted = names
	}
}

// unlessMarked returns listed, a cache of snapshots, without its answers shortly after a mark. A transfer that was planned
// with them could skip the marked state.
func unlessMarked(cfg Config, listed func(replicaID string) []zfs.Version) func(string) []zfs.Version {
	return func(replicaID string) []zfs.Version {
		if info, err := os.Stat(filepath.Join(cfg.DataDir, conf.MarkedFile)); err == nil && time.Since(info.ModTime()).Abs() < conf.MarkedFor {
			return nil
		}
		return listed(replicaID)
	}
}
