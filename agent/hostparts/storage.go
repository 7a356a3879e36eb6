package hostparts

import (
	"context"
	"io"
	"path/filepath"

	"tarn/agent/cadence"
	"tarn/agent/conf"
	"tarn/agent/inventory"
	"tarn/agent/pools"
	"tarn/agent/privsep"
	"tarn/agent/replicate"
	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// Storage is the host's storage engine, with the methods that replication, streams and registration
// need.
type Storage interface {
	replicate.Engine
	cadence.Engine
	stream.Engine
	retention.Reclaimer
	pools.Inventory
	pools.Surveyor
	io.Closer
	// Paths names the files that have these zfs.Digest.Object.
	Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error)
}

// OpenZFS creates the ZFS engine without accessing ZFS, so that the agent can start even if ZFS or a
// pool is unavailable.
func OpenZFS(cfg conf.Config, meter zfs.Meter) (Storage, error) {
	settings := zfs.Config{Pools: cfg.Layout().PoolNames(), UserProperties: inventory.UserProperties(), ReceivePatience: cfg.Stream.ReceiveTimeout, Meter: meter, Logger: cfg.Logger}
	if cfg.Helper.Socket != "" {
		settings.Launcher = privsep.Client{Socket: cfg.Helper.Socket}
	}
	return zfs.New(settings)
}

func OpenDir(cfg conf.Config, meter zfs.Meter) (Storage, error) {
	var pools []dirzfs.Pool
	for _, p := range cfg.Pools {
		pools = append(pools, dirzfs.Pool{Name: p.Name, Dir: filepath.Clean(p.Path), Capacity: int64(p.Capacity)})
	}
	return dirzfs.Open(dirzfs.Config{Pools: pools, Meter: meter, Logger: cfg.Logger})
}

// RootStorage opens the ZFS engine without the helper.
func RootStorage(cfg conf.Config) (Storage, error) {
	cfg.Helper.Socket = ""
	return OpenZFS(cfg, nil)
}

// UnlessMissing returns nil if err says that there is no file system of that name.
func UnlessMissing(err error) error {
	return zfs.Ignore(zfs.Ignore(err, zfs.ErrNotExist), zfs.ErrInvalid)
}
