package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"

	"tarn/agent/cadence"
	"tarn/agent/pools"
	"tarn/agent/replicate"
	"tarn/agent/stream"
	"tarn/metrics"
	"tarn/zfs"
)

// hostPools looks after the host's pools and what is on them.
type hostPools struct {
	*pools.Watch
	damages    *pools.Damages
	orphans    *pools.Orphans
	purges     *pools.Purges
	sharing    *sharing
	cadences   map[string]*cadence.Cadence // by pool
	rooms      map[string]*pools.Room      // likewise
	properties []*pools.Properties
	board      *stream.Board // has the newest snapshots
	workers    *workers
	// news has a report sent, and again the host registered anew.
	news, again signal
}

func newHostPools(cfg Config, storage *hostStorage, exports Exporter, workers *workers, counters *metrics.Agent, news, again signal) (*hostPools, error) {
	p := &hostPools{workers: workers, news: news, again: again, cadences: map[string]*cadence.Cadence{}, rooms: map[string]*pools.Room{}, board: stream.NewBoard()}
	var names []string
	roots := map[string]string{}
	for _, pool := range cfg.Pools {
		names = append(names, pool.Name)
		roots[pool.Name] = cfg.root(pool.Name)
		p.watchReplicas(storage, pool.Name, roots[pool.Name], cfg.Logger)
		var err error
		p.cadences[pool.Name], err = cadence.New(cadence.Config{
			Engine: storage, Root: roots[pool.Name], Board: p.board, Logger: cfg.Logger, Sync: storage.syncing(pool.Name),
			CheapCalls: cfg.Storage == StorageDir,
		})
		if err != nil {
			return nil, err
		}
	}
	p.orphans = &pools.Orphans{Storage: storage, Exports: exports, Roots: roots, Replicas: workers, Wake: workers.changed, Told: news.send, Log: cfg.Logger}
	if len(cfg.Interfaces) > 0 {
		p.orphans.Endpoints = func(ctx context.Context) (map[string]string, error) { return endpointsOf(ctx, exports) }
	}
	p.Watch = &pools.Watch{
		Inventory: storage, Names: names, Every: cfg.ReportInterval, Prepare: (&preparer{cfg, storage, p.orphans}).prepare,
		Changed: p.changed, Log: cfg.Logger,
	}
	p.damages = &pools.Damages{Storage: storage, Names: names, Log: cfg.Logger}
	p.sharing = &sharing{storage: storage, roots: slices.Collect(maps.Values(roots)), log: cfg.Logger}
	purger := &purger{cfg, storage, p.orphans, workers}
	p.purges = pools.NewPurges(purger.purge, func(result string) { counters.Purges.WithLabelValues(result).Inc() }, news.send, cfg.Logger)
	return p, nil
}

// watchReplicas prepares the looks at one pool's free space and at its replicas' properties.
func (p *hostPools) watchReplicas(storage *hostStorage, pool, root string, log *slog.Logger) {
	p.properties = append(p.properties, &pools.Properties{Storage: storage, Root: root, Log: log, Workers: func() []*replicate.Worker {
		all, _ := p.workers.on(pool)
		return all
	}})
	p.rooms[pool] = &pools.Room{Storage: storage, Root: root, Freeing: storage.freeing(pool), Log: log, Replicas: func() (list []pools.Shedder, serving bool) {
		all, serving := p.workers.on(pool)
		for _, w := range all {
			list = append(list, w)
		}
		return list, serving
	}}
}

// Run looks after the pools until ctx ends.
func (p *hostPools) Run(ctx context.Context) error {
	parts := []func(context.Context) error{p.Watch.Run, p.damages.Run, p.orphans.Run, p.purges.Run, p.sharing.run}
	for pool, cadence := range p.cadences {
		parts = append(parts, cadence.Run, p.rooms[pool].Run)
	}
	for _, watch := range p.properties {
		parts = append(parts, watch.Run)
	}
	return runAll(ctx, parts...)
}

// changed lets everybody look anew at pools that came back, or are gone.
func (p *hostPools) changed(usable, lost []string) {
	for _, pool := range append(usable, lost...) {
		p.workers.recheck(pool)
	}
	p.workers.changed.send()
	p.news.send()
	p.again.send()
}

// listed are the versions of a replica that takes snapshots here.
func (p *hostPools) listed(replicaID string) []zfs.Version {
	for _, c := range p.cadences {
		if versions := c.Listed(replicaID); versions != nil {
			return versions
		}
	}
	return nil
}

// preparer makes pools ready for replicas.
type preparer struct {
	cfg     Config
	storage *hostStorage
	orphans *pools.Orphans
}

// prepare makes the dataset above a pool's replicas, and takes out of reach what
// an earlier life left writable: there is no lease for it yet.
func (p *preparer) prepare(ctx context.Context, pool string) error {
	if _, err := p.storage.Capabilities(ctx); err != nil {
		return fmt.Errorf("ask storage for its capabilities: %w", err)
	}
	root := p.cfg.root(pool)
	err := p.storage.Create(ctx, root, p.properties(pool), true)
	if errors.Is(err, zfs.ErrExists) {
		err = p.complete(ctx, root, p.properties(pool))
	}
	if err != nil {
		return fmt.Errorf("prepare %s: %w", root, err)
	}
	if err := p.orphans.Quiesce(ctx, pool); err != nil {
		// A client holds on to it. Workers and the dead-man go on trying.
		p.cfg.Logger.Error("what an earlier run left writable could not be unmounted yet", "pool", pool, "err", err)
	}
	return nil
}

// complete gives the dataset above all replicas the properties that it lacks. Setting
// one mounts what is below anew, which fails while clients have it open: so those that
// are as they should be are left alone.
func (p *preparer) complete(ctx context.Context, root string, want map[string]string) error {
	have, err := p.storage.Get(ctx, root, slices.Sorted(maps.Keys(want))...)
	if err != nil {
		return err
	}
	maps.DeleteFunc(want, func(name, value string) bool {
		return have[name].Value == value && have[name].Source == zfs.SourceLocal
	})
	if len(want) == 0 {
		return nil
	}
	return p.storage.Set(ctx, root, want)
}

// properties are those of the dataset above all replicas of a pool. It is never
// mounted itself; what is below it and was never told otherwise is read-only, and no
// sharing of the storage's own makes it reachable: a stream that was cut, or a host
// that boots, exposes nothing. Files that a stream brings give nobody rights on the host:
// clients decide by their own mounts what set-user-id bits and devices mean to them.
func (p *preparer) properties(pool string) map[string]string {
	props := map[string]string{zfs.PropCanMount: "off"}
	if p.cfg.Storage == StorageDir {
		return props
	}
	for _, name := range []string{propShareNFS, zfs.PropSetuid, zfs.PropDevices} {
		props[name] = "off"
	}
	props[zfs.PropReadOnly] = "on"
	if c, _ := p.cfg.pool(pool); c.Mountpoint != "" {
		props[zfs.PropMountpoint] = filepath.Clean(c.Mountpoint)
	}
	return props
}

const propShareNFS = "sharenfs"
