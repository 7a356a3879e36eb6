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

// Pool configures one pool.
type Pool struct {
	Name string // one component of a dataset name
	Dir  string // made by Open
	// Capacity limits the bytes of stored chunks; with 0 only the file system limits them. Live files
	// need additional space, so Dir's file system should be twice as large.
	Capacity int64
}

// Config is the argument of Open.
type Config struct {
	Pools  []Pool
	Logger *slog.Logger // required
	Meter  zfs.Meter

	// step is called at named points inside operations. Tests use it to crash the process there.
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

// Open locks the pools, creates those that are missing, and completes operations that a crash
// interrupted. It returns zfs.ErrBusy if another process has a pool open.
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

// onPool runs an operation on the pool of object (a dataset, snapshot or bookmark name), and converts
// its error with fail.
func (h *Host) onPool(ctx context.Context, op, object string, run func(*pool) error) error {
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

// read runs an operation on a dataset's records in a read-only transaction.
func (h *Host) read(ctx context.Context, op, dataset string, run func(meta, *datasetRec) error) error {
	return h.onPool(ctx, op, dataset, func(p *pool) error { return p.view(withDataset(dataset, run)) })
}

// change runs an operation on a dataset's records in a read-write transaction.
func (h *Host) change(ctx context.Context, op, dataset string, run func(meta, *datasetRec) error) error {
	return h.onPool(ctx, op, dataset, func(p *pool) error { return p.update(withDataset(dataset, run)) })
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

// withLock runs an operation while holding the lock on a dataset's files.
func (h *Host) withLock(ctx context.Context, op, dataset string, run func(*pool, *datasetRec) error) error {
	return h.onPool(ctx, op, dataset, func(p *pool) error {
		list, unlock, err := p.lock(ctx, named(dataset))
		defer unlock()
		if err != nil {
			return err
		}
		return run(p, list[0])
	})
}

// Capabilities reports all features except encryption and the stream flags of ZFS.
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

// Sync does nothing, because Written is measured on demand.
func (h *Host) Sync(ctx context.Context, name string) error {
	return h.onPool(ctx, "sync", name, func(*pool) error { return nil })
}

// Damage always returns nil. Corruption is detected when the data are read.
func (h *Host) Damage(context.Context, string) ([]zfs.Damage, error) { return nil, nil }

// LoadKey returns zfs.ErrUnsupported, because this engine has no encryption.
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

// makeDirs creates a pool's directories with mode 0700, because snapshots contain files that a client
// may have made private since.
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

// UnloadKey fails as LoadKey does.
func (h *Host) UnloadKey(ctx context.Context, name string) error { return h.LoadKey(ctx, name, "") }

// Integrity fails, since directories have no scrubs.
func (h *Host) Integrity(context.Context, string) (zfs.Integrity, error) {
	return zfs.Integrity{}, zfs.ErrUnsupported
}
