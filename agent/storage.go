package agent

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"tarn/agent/privsep"
	"tarn/agent/replicate"
	"tarn/metrics"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// hostStorage is the host's engine. It remembers what the engine can do.
type hostStorage struct {
	Storage
	able atomic.Pointer[zfs.Capabilities] // as last told; nil: not known yet
}

// Capabilities implements pools.Inventory.
func (s *hostStorage) Capabilities(ctx context.Context) (zfs.Capabilities, error) {
	able, err := s.Storage.Capabilities(ctx)
	if err == nil {
		s.able.Store(&able)
	}
	return able, err
}

// streamFlags are those of streams that the storage sends and takes, as far as that is known.
func (s *hostStorage) streamFlags() zfs.StreamFlags {
	if able := s.able.Load(); able != nil {
		return able.StreamFlags()
	}
	return zfs.StreamFlags{}
}

// syncing is how a pool's listings are made exact; nil where they always are.
func (s *hostStorage) syncing(pool string) func(context.Context) error {
	host, ok := s.Storage.(*zfs.Host)
	if !ok {
		return nil
	}
	return func(ctx context.Context) error { return host.Sync(ctx, pool) }
}

// freeing is how a pool tells the space that it is about to free; nil where that is free at once.
func (s *hostStorage) freeing(pool string) func(context.Context) (int64, error) {
	host, ok := s.Storage.(*zfs.Host)
	if !ok {
		return nil
	}
	return func(ctx context.Context) (int64, error) { return host.Freeing(ctx, pool) }
}

// openStorage opens the engine that cfg names.
func openStorage(cfg Config, counters *metrics.Agent) (*hostStorage, error) {
	open := map[string]func(Config, zfs.Meter) (Storage, error){StorageDir: openDir, StorageZFS: openZFS}[cfg.Storage]
	if open == nil {
		return nil, fmt.Errorf("this build has no engine %q", cfg.Storage)
	}
	engine, err := open(cfg, func(op string, took time.Duration, err error) {
		counters.StorageCommands.WithLabelValues(op, result(err)).Inc()
		counters.StorageCommandDuration.WithLabelValues(op).Observe(took.Seconds())
	})
	if err != nil {
		return nil, fmt.Errorf("open storage: %w", err)
	}
	return &hostStorage{Storage: engine}, nil
}

// result is the label of an outcome.
func result(err error) string {
	if err != nil {
		return "failed"
	}
	return "ok"
}

// openZFS only prepares: that ZFS does not run, or lacks a pool, is no reason not to start.
func openZFS(cfg Config, meter zfs.Meter) (Storage, error) {
	var pools []string
	for _, p := range cfg.Pools {
		pools = append(pools, p.Name)
	}
	settings := zfs.Config{Pools: pools, UserProperties: replicate.Marks(), ReceivePatience: cfg.Stream.ReceiveTimeout, Meter: meter, Logger: cfg.Logger}
	if cfg.Helper.Socket != "" {
		settings.Launcher = privsep.Client{Socket: cfg.Helper.Socket}
	}
	return zfs.New(settings)
}

func openDir(cfg Config, meter zfs.Meter) (Storage, error) {
	var pools []dirzfs.Pool
	for _, p := range cfg.Pools {
		pools = append(pools, dirzfs.Pool{Name: p.Name, Dir: filepath.Clean(p.Path), Capacity: int64(p.Capacity)})
	}
	return dirzfs.Open(dirzfs.Config{Pools: pools, Meter: meter, Logger: cfg.Logger})
}
