package dirzfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"tarn/zfs"
)

// Pool is where one pool lives.
type Pool struct {
	Name string // one component of a dataset name
	Dir  string // made by Open
	// Capacity bounds the bytes of stored chunks; 0 leaves it to the file system.
	// Live files come on top: keep Dir's file system twice as large.
	Capacity int64
}

// Config is what Open needs.
type Config struct {
	Pools  []Pool
	Logger *slog.Logger // required
	Meter  zfs.Meter

	// step is told where an operation is; tests end the process there.
	step func(point string)
	// window replaces receiveWindow in tests.
	window int64
}

func (c Config) validate() error {
	if c.Logger == nil {
		return errors.New("dirzfs: no logger")
	}
	seen := map[string]bool{}
	for _, p := range c.Pools {
		if err := zfs.ValidateComponent(p.Name); err != nil {
			return fmt.Errorf("dirzfs: pool: %w", err)
		}
		if seen[p.Name] || p.Dir == "" || p.Capacity < 0 {
			return fmt.Errorf("dirzfs: pool %s: named twice, without a directory or of negative capacity", p.Name)
		}
		seen[p.Name] = true
	}
	return nil
}

// Host has every method of zfstest.Host, with the semantics of package zfs, for
// the pools of one process. All methods are safe for concurrent use and their
// errors are *zfs.Error.
type Host struct {
	pools map[string]*pool
	meter zfs.Meter
}

// Open locks the pools, creates what is missing, and finishes what a crash cut
// short. A pool that another process has open is zfs.ErrBusy.
func Open(cfg Config) (*Host, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	h := &Host{pools: map[string]*pool{}, meter: cfg.Meter}
	for _, c := range cfg.Pools {
		p, err := openPool(c, cfg.Logger.With("pool", c.Name), cfg)
		if err != nil {
			return nil, errors.Join(fail("open", c.Name, err), h.Close())
		}
		h.pools[c.Name] = p
	}
	return h, nil
}

// Close ends all streams and releases the pools. Datasets stay as they are,
// mounted ones stay reachable.
func (h *Host) Close() error {
	var errs []error
	for _, p := range h.pools {
		errs = append(errs, p.close())
	}
	return errors.Join(errs...)
}

// on runs an operation on the pool of a dataset, "dataset@snapshot" or "dataset#bookmark".
func (h *Host) on(ctx context.Context, op, object string, run func(*pool) error) error {
	p, err := h.pool(ctx, object)
	if err == nil {
		err = run(p)
	}
	return fail(op, object, err)
}

func (h *Host) pool(ctx context.Context, object string) (*pool, error) {
	dataset := object
	if i := strings.IndexAny(object, "@#"); i >= 0 {
		dataset = object[:i]
	}
	if err := cmp.Or(ctx.Err(), zfs.ValidateDataset(dataset)); err != nil {
		return nil, err
	}
	first, _, _ := strings.Cut(dataset, "/")
	p := h.pools[first]
	if p == nil {
		return nil, fmt.Errorf("%w: no pool %q", zfs.ErrNotExist, first)
	}
	return p, nil
}

// read runs an operation on the records of a dataset.
func (h *Host) read(ctx context.Context, op, dataset string, run func(meta, *datasetRec) error) error {
	return h.on(ctx, op, dataset, func(p *pool) error { return p.view(withDataset(dataset, run)) })
}

// change does so in a transaction.
func (h *Host) change(ctx context.Context, op, dataset string, run func(meta, *datasetRec) error) error {
	return h.on(ctx, op, dataset, func(p *pool) error { return p.update(withDataset(dataset, run)) })
}

func withDataset(name string, run func(meta, *datasetRec) error) func(meta) error {
	return func(m meta) error {
		ds, err := m.dataset(name)
		if err != nil {
			return err
		}
		return run(m, ds)
	}
}

// locked runs an operation on the files of a dataset, with their lock.
func (h *Host) locked(ctx context.Context, op, dataset string, run func(*pool, *datasetRec) error) error {
	return h.on(ctx, op, dataset, func(p *pool) error {
		list, unlock, err := p.lock(ctx, named(dataset))
		defer unlock()
		if err != nil {
			return err
		}
		return run(p, list[0])
	})
}

// Capabilities says that everything is there but what belongs to ZFS records.
func (h *Host) Capabilities(ctx context.Context) (zfs.Capabilities, error) {
	version := "devel"
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		version = info.Main.Version
	}
	return zfs.Capabilities{
		Engine: "dirzfs", Version: version, Resume: true, Bookmarks: true, Written: true,
		MultiSnapshot: true, HoldsListed: true, Clones: true, ReceiveProperties: true,
	}, ctx.Err()
}

// Sync does nothing: Written is measured when it is asked for.
func (h *Host) Sync(ctx context.Context, name string) error {
	return h.on(ctx, "sync", name, func(*pool) error { return nil })
}

// Damage is none: what cannot be read is found when it is read.
func (h *Host) Damage(context.Context, string) ([]zfs.Damage, error) { return nil, nil }

// Shared is none: this engine exports nothing itself.
func (h *Host) Shared(context.Context, string) (map[string][]string, error) { return nil, nil }

// LoadKey fails: nothing is encrypted here.
func (h *Host) LoadKey(ctx context.Context, name, _ string) (err error) {
	defer h.meter.Time(&ctx, "load_key", &err)()
	return &zfs.Error{Op: "load-key", Object: name, Class: zfs.ErrUnsupported, Text: "a directory pool cannot encrypt"}
}

// Pools lists the open pools by name.
func (h *Host) Pools(ctx context.Context) ([]zfs.PoolStatus, error) {
	var list []zfs.PoolStatus
	for _, name := range slices.Sorted(maps.Keys(h.pools)) {
		s, err := h.pools[name].status()
		if err != nil {
			return nil, fail("list", name, err)
		}
		list = append(list, s)
	}
	return list, ctx.Err()
}

// makeDirs creates the folders of a pool, closed to others: snapshots in them
// keep files that a client may have made private since.
func makeDirs(dir string) error {
	for _, sub := range []string{"", "mnt", "heads", "orphans", "tmp", "fence"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// CheckKey fails as LoadKey does.
func (h *Host) CheckKey(ctx context.Context, name, file string) error {
	return h.LoadKey(ctx, name, file)
}
