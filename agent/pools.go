package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"tarn/agent/cadence"
	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/foreign"
	"tarn/agent/hostparts"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/offsite"
	"tarn/agent/pools"
	"tarn/agent/replicate"
	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/agent/verify"
	"tarn/agent/workers"
	"tarn/internal/loop"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// hostPools groups the background tasks that work on whole pools rather than on single replicas.
type hostPools struct {
	*pools.Watch
	damages     map[string]*pools.Damages
	orphans     *pools.Orphans
	closers     closers
	purges      *pools.Purges
	inventories map[string]*inventory.Pool  // by pool
	cadences    map[string]*cadence.Cadence // by pool
	rooms       map[string]*pools.Room      // by pool
	comparisons map[string]*verify.Gate     // by pool
	properties  []*pools.Properties
	board       *stream.Board // announces the newest snapshots to receivers
	clocks      *retention.Clocks
	workers     *workers.Set
	keys        poolKeys
	moved       func() // a pool has come or gone
}

// poolsConfig connects the pools to the rest of the agent.
type poolsConfig struct {
	host     Config
	storage  *hostStorage
	places   datasethome.Places
	binds    *foreign.Binds
	board    *stream.Board
	traffic  *verify.Traffic
	replicas *workers.Set
	exports  hostparts.Exporter
	// unexports also stops the brick of a writable share.
	unexports replicate.Exporter
	leased    func(replicaID, dataset string) bool
	entitled  func() map[string]bool
	// sweep wakes the search for orphans. report asks for a report, and moved says that a pool has come or gone.
	sweep         loop.Signal
	report, moved func()
	counters      *metrics.Agent
}

func newHostPools(c poolsConfig) (*hostPools, error) {
	p := &hostPools{
		damages:     map[string]*pools.Damages{},
		inventories: map[string]*inventory.Pool{},
		cadences:    map[string]*cadence.Cadence{},
		rooms:       map[string]*pools.Room{},
		comparisons: map[string]*verify.Gate{},
		board:       c.board,
		clocks:      retention.NewClocks(),
		workers:     c.replicas,
		moved:       c.moved,
	}
	p.orphans = newOrphans(c, p.inventories)
	p.Watch = &pools.Watch{
		Inventory: c.storage,
		Names:     c.host.Layout().PoolNames(),
		Base:      c.host.Base,
		Every:     c.host.ReportInterval,
		Prepare:   (&preparer{c.host, c.storage, p.orphans, &p.keys}).prepare,
		Changed:   p.changed,
		Log:       c.host.Logger,
	}
	for _, pool := range c.host.Layout().PoolNames() {
		if err := p.add(c.host, c.storage, c.places, pool); err != nil {
			return nil, err
		}
		p.comparisons[pool] = &verify.Gate{Traffic: c.traffic, Ejecting: func() bool { return offsite.PoolIsLocked(c.host.PaceDir(), pool) }}
	}
	p.closers = newClosers(c, p)
	purger := &purger{c.host, c.storage, p.orphans, c.replicas.Worker}
	count := func(result string) { c.counters.Purges.WithLabelValues(result).Inc() }
	p.purges = pools.NewPurges(purger.purge, count, c.report, c.host.Logger)
	return p, nil
}

func newOrphans(c poolsConfig, inventories map[string]*inventory.Pool) *pools.Orphans {
	orphans := &pools.Orphans{
		Storage:  c.storage,
		Exports:  c.unexports,
		Targets:  hostparts.OpenTargets(c.host),
		Places:   c.places,
		Binds:    c.binds.Tell,
		Pools:    inventories,
		Replicas: c.replicas,
		Leased:   c.leased,
		Wake:     c.sweep,
		Told:     c.report,
		Yield:    func(ctx context.Context) { c.replicas.AwaitPromotions(ctx, sweepPatience) },
		Log:      c.host.Logger,
	}
	if len(c.host.Interfaces) > 0 {
		orphans.Endpoints = func(ctx context.Context) (map[string]string, error) { return endpointsOf(ctx, c.exports) }
	}
	return orphans
}

// equip gives a worker the parts of its pool. No worker may use a pool before its base dataset has the right properties.
func (p *hostPools) equip(c *replicate.Config) error {
	if p.cadences[c.Pool] == nil {
		return fmt.Errorf("host has no pool %q", c.Pool)
	}
	if err := p.Unprepared(c.Pool); err != nil {
		return err
	}
	c.Cadence = p.cadences[c.Pool]
	c.Inventory = p.inventories[c.Pool]
	c.Crowded = p.rooms[c.Pool].Crowded
	c.PoolEncrypts = p.keyOf(c.Pool).encrypts
	c.PoolGUID = p.Prepared(c.Pool)
	c.Clocks = p.clocks
	c.Damage = p.damageOf
	c.Comparisons = p.comparisons[c.Pool]
	return nil
}

func (p *hostPools) keyOf(pool string) poolKey { return p.keys.of(pool) }

func (p *hostPools) inventoryOf(dataset string) *inventory.Pool {
	pool, _, _ := strings.Cut(dataset, "/")
	return p.inventories[pool]
}

// tell adds the purges, the orphans and a failed fence to a report.
func (p *hostPools) tell(req *tarnv1.ReportRequest) {
	req.Purges = p.purges.Reports()
	p.orphans.Tell(req)
	p.closers.tell(req)
}

// hear takes the leader's clock from its answer to a report.
func (p *hostPools) hear(resp *tarnv1.ReportResponse) { p.clocks.Hear(resp) }

// damageOf implements replicate.Config.Damage.
func (p *hostPools) damageOf(dataset string) error {
	if pool, _, _ := strings.Cut(dataset, "/"); p.damages[pool] != nil {
		return p.damages[pool].Of(dataset)
	}
	return nil
}

// add sets up the inventory of one pool, and the tasks that read it.
func (p *hostPools) add(cfg Config, storage *hostStorage, places datasethome.Places, pool string) (err error) {
	seen := inventory.New(storage.Storage, cfg.Layout().Root(pool))
	p.inventories[pool] = seen
	p.damages[pool] = &pools.Damages{
		Storage: storage,
		Pool:    pool,
		GUID:    p.Prepared,
		Wake:    loop.NewSignal(),
		Told:    func() { p.workers.Recheck(pool) },
		Log:     cfg.Logger,
	}
	p.properties = append(p.properties, &pools.Properties{
		Inventory: seen, Set: storage.Set, Log: cfg.Logger,
		Yield:   func(ctx context.Context) { p.workers.AwaitPromotions(ctx, propertiesPatience) },
		Workers: func() []*replicate.Worker { return p.workers.OnPool(pool) },
	})
	p.rooms[pool] = &pools.Room{Inventory: seen, Freeing: storage.freeingFunc(pool), Log: cfg.Logger, Replicas: func() (list []pools.Shedder) {
		for _, w := range p.workers.OnPool(pool) {
			list = append(list, w)
		}
		return list
	}}
	p.cadences[pool], err = cadence.New(cadence.Config{
		Engine: storage, Inventory: seen, Board: p.board, Logger: cfg.Logger, Sync: storage.syncFunc(pool), CheapCalls: cfg.Storage == conf.StorageDir,
		Flush: func(ctx context.Context) error {
			return places.Do(ctx, inplace.Flush, inplace.Place{Dataset: pool})
		},
	})
	return err
}

// Run runs all background tasks of the pools until ctx ends.
func (p *hostPools) Run(ctx context.Context) error {
	parts := []func(context.Context) error{p.Watch.Run, p.orphans.Run, p.closers.run, p.purges.Run}
	for _, d := range p.damages {
		parts = append(parts, d.Run)
	}
	for pool, cadence := range p.cadences {
		parts = append(parts, cadence.Run, p.rooms[pool].Run)
	}
	for _, watch := range p.properties {
		parts = append(parts, watch.Run)
	}
	return loop.RunAll(ctx, parts...)
}

// watchOnly runs the watch of the pools and keeps their replicas closed, until ctx ends.
func (p *hostPools) watchOnly(ctx context.Context) error {
	return loop.RunAll(ctx, p.Watch.Run, p.closers.run)
}

// quiesce unexports the writable replicas of all present pools, and unmounts those that are not staying.
func (p *hostPools) quiesce(ctx context.Context, staying map[string]bool) error {
	return p.orphans.Quiesce(ctx, staying, p.Present()...)
}

// takeLast takes the last snapshots of a pool before the agent stops.
func (p *hostPools) takeLast(ctx context.Context, pool string) error {
	return p.cadences[pool].TakeLast(ctx)
}

func (p *hostPools) wantPurges(orders []*tarnv1.PurgeOrder) { p.purges.Want(orders) }

// changed is called when pools became usable or were lost. It restarts their workers, and triggers an
// orphan sweep, a report and a new registration.
func (p *hostPools) changed(usable, lost []string) {
	for _, pool := range append(usable, lost...) {
		p.workers.Recheck(pool)
		loop.Wake(p.damages[pool].Wake)
	}
	p.moved()
}

// preparer makes pools ready for replicas.
type preparer struct {
	cfg     Config
	storage *hostStorage
	orphans *pools.Orphans
	keys    *poolKeys
}

// prepare creates the pool's base dataset. It also unexports and unmounts the replicas that a previous
// agent process left writable, unless their right to write was resumed.
func (p *preparer) prepare(ctx context.Context, pool string) error {
	able, err := p.storage.Capabilities(ctx)
	if err != nil {
		return fmt.Errorf("ask storage for its capabilities: %w", err)
	}
	root := p.cfg.Layout().Root(pool)
	err = p.storage.Create(ctx, root, p.properties(pool), true)
	if errors.Is(err, zfs.ErrExists) {
		err = p.setMissingProperties(ctx, root, p.properties(pool))
	}
	if err == nil {
		err = p.keys.look(ctx, p.storage, able, pool, root)
	}
	if err != nil {
		return fmt.Errorf("prepare %s: %w", root, err)
	}
	if err := p.orphans.Quiesce(ctx, nil, pool); err != nil {
		// A client still has files open. The closers fence the dataset unless it gets a right.
		p.cfg.Logger.Error("datasets that an earlier run left writable could not be unmounted yet", "pool", pool, "err", err)
	}
	return nil
}

// setMissingProperties sets those properties of want that root does not already have locally. It skips
// the others because setting a property remounts the child datasets, which fails while clients have
// them open.
func (p *preparer) setMissingProperties(ctx context.Context, root string, want map[string]string) error {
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

// properties returns the properties of a pool's base dataset, which is never mounted itself. Its
// children inherit readonly=on and sharenfs=off, and get no mount units of systemd, so an interrupted
// stream or a booting host exposes nothing. They also inherit setuid=off and devices=off, so received
// files grant no privileges on the host; on clients, their own mount options decide that.
func (p *preparer) properties(pool string) map[string]string {
	props := map[string]string{zfs.PropCanMount: "off"}
	if p.cfg.Storage == conf.StorageDir {
		return props
	}
	for _, name := range []string{zfs.PropShareNFS, zfs.PropSetuid, zfs.PropDevices} {
		props[name] = "off"
	}
	props[zfs.PropReadOnly], props[zfs.PropSystemdIgnore] = "on", "on"
	if c, _ := p.cfg.Layout().Pool(pool); c.Mountpoint != "" {
		props[zfs.PropMountpoint] = filepath.Clean(c.Mountpoint)
	}
	return props
}

// lost reports whether a pool is gone or suspended.
func (h *hostPools) lost(name string) bool {
	health := pools.Find(h.Status(), name).Health
	return !slices.Contains([]string{"", "UNKNOWN", "ONLINE", "DEGRADED"}, health)
}
