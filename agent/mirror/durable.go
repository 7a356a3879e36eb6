package mirror

import (
	"context"
	"fmt"
	"strings"
	"time"

	"tarn/internal/loop"
	"tarn/zfs"
)

// durabilityEvery is the time between two looks at a brick's dataset and pool.
const durabilityEvery = time.Minute

// MakeDurable gives a brick's dataset sync=always, because the engine syncs neither its records nor the changes of
// directories. It reports whether the pool also logs the extended attributes that hold those records.
func MakeDurable(ctx context.Context, host *zfs.Host, dataset string) (logsAttributes bool, err error) {
	pool, _, _ := strings.Cut(dataset, "/")
	has, err := host.Get(ctx, dataset, "sync")
	if err == nil && has["sync"] != (zfs.Property{Value: "always", Source: zfs.SourceLocal}) {
		err = host.Set(ctx, dataset, map[string]string{"sync": "always"})
	}
	if err != nil {
		return false, fmt.Errorf("set sync=always: %w", err)
	}
	return host.LogsAttributes(ctx, pool)
}

// makeDurable calls MakeDurable if the brick is on ZFS. A brick for which that fails still runs, and is a problem.
func (r *Replica) makeDurable(ctx context.Context) {
	if r.cfg.ZFS == nil {
		return
	}
	logs, err := MakeDurable(ctx, r.cfg.ZFS, r.worker.Dataset())
	if r.unlogged.Store(!logs); err != nil && ctx.Err() == nil {
		r.cfg.Dataset.Logger.Warn("a brick may not keep its writes through a power cut", "dataset", r.worker.Dataset(), "err", err)
	}
}

// keepDurable undoes a change of the property, and notices an upgrade of the pool, until ctx ends.
func (r *Replica) keepDurable(ctx context.Context) error {
	for range loop.Ticks(ctx, durabilityEvery) {
		if r.state().mountpoint != "" {
			r.makeDurable(ctx)
		}
	}
	return nil
}
