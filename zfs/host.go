package zfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Config configures a Host. Pools is required.
type Config struct {
	// Pools are the only pools that the Host reads or changes. It treats datasets of other pools as
	// nonexistent.
	Pools []string
	// ZFS and Zpool are absolute paths of the tools; empty: found in /usr/sbin, /sbin
	// and the agent's PATH.
	ZFS, Zpool string
	// Deadline is the timeout of each command other than send and receive. A busy pool may take tens
	// of seconds. 0 means 2 minutes.
	Deadline time.Duration
	// ReceivePatience is how long zfs receive may go without reading data that are waiting for it. A
	// pool that frees much data can spend minutes on one transaction group. 0 means 10 minutes.
	ReceivePatience time.Duration
	// UserProperties are the user properties to include in Dataset.User. Nil means all. Naming them
	// makes listings faster, and saves a process on old versions.
	UserProperties []string
	// Meter is called after each operation, and Exited after each process that the operation ran. Both
	// are optional and must not block.
	Meter  Meter
	Exited func(Call)
	// Launcher, if set, starts the tools on behalf of this process. ZFS and Zpool are then ignored.
	Launcher Launcher
	Logger   *slog.Logger
}

// Host runs zfs(8) and zpool(8) on this machine. All methods are safe for concurrent use, return
// classified errors of type *Error, and honour ctx. It caches only the capabilities of the tools and
// pools, and the results of Pools.
type Host struct {
	runner
	cfg   Config
	log   *slog.Logger
	pools []string
	user  []string
	build build
	held  sendingTable
	// listings batches concurrent calls of Versions.
	listings batcher[[]Version]
	// named batches concurrent calls of Named.
	named batcher[Version]
	// reads has a *batcher[[]record] for each readKind.
	reads sync.Map
	// present batches the checks whether the pool of a missing dataset is imported.
	present batcher[bool]
	// receiving counts the running receives. Each is followed by a listing, so batches wait for them.
	receiving inFlight
	// stall is Config.ReceivePatience.
	stall time.Duration
	// sends and receives limit the number of concurrent streams on zfs-fuse. They are nil otherwise.
	sends, receives *slots
	revisions       revisions
	objsets         objsets
	// remounting lets one mountAnew run at a time.
	remounting sync.Mutex

	// parameters is the directory with those of the kernel module.
	parameters   string
	uncompressed atomic.Bool // see cacheMayBeUncompressed

	found   atomic.Bool // ZFS was found and probed; the result never changes
	finding sync.Mutex
	sought  time.Time
	missing error // the error of the last probe

	mu       sync.Mutex
	features map[string]poolFeatures // by pool, of the pools seen so far
	gauges   map[string]*spaceGauge  // by pool

	listing sync.Mutex // guards status
	status  Memo[[]PoolStatus]
}

// New validates cfg and returns a Host without running any command. ZFS need not be available yet: the
// module may be loaded, the daemon started or the packages installed later. Until then, each call
// probes for it and fails with ErrToolMissing or ErrPoolUnavailable.
func New(cfg Config) (*Host, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	h := &Host{cfg: cfg, log: cfg.Logger, pools: slices.Clone(cfg.Pools), user: slices.Clone(cfg.UserProperties), features: map[string]poolFeatures{}}
	h.gauges, h.parameters = map[string]*spaceGauge{}, moduleDir+"/parameters"
	if h.log == nil {
		h.log = slog.New(slog.DiscardHandler)
	}
	h.deadline, h.exited, h.launcher = cmp.Or(cfg.Deadline, 2*time.Minute), cfg.Exited, cfg.Launcher
	if h.stall = cfg.ReceivePatience; h.stall <= 0 {
		h.stall = receivePatience
	}
	h.listings = batcher[[]Version]{run: h.listTogether, limit: commandLimit, deadline: 2 * h.deadline, gather: h.receiving.gather}
	h.present = batcher[bool]{run: h.readPresent, limit: commandLimit, deadline: 2 * h.deadline}
	h.named = batcher[Version]{run: h.readNamed, limit: commandLimit, deadline: 2 * h.deadline, gather: h.receiving.gather}
	return h, nil
}

func (c Config) check() error {
	if len(c.Pools) == 0 {
		return &Error{Op: "open", Object: "host", Class: ErrInvalid, Text: "no pools are configured"}
	}
	for _, p := range c.Pools {
		if err := ValidateComponent(p); err != nil {
			return &Error{Op: "open", Object: p, Class: ErrInvalid, Text: err.Error()}
		}
	}
	for _, p := range c.UserProperties {
		if err := ValidateUserProperty(p, ""); err != nil {
			return &Error{Op: "open", Object: p, Class: ErrInvalid, Text: err.Error()}
		}
	}
	return nil
}

// findPause is the minimum time between two probes for ZFS, each of which runs several processes.
const findPause = time.Second

// ready probes for ZFS unless an earlier probe succeeded, and returns an error if ZFS is unavailable.
func (h *Host) ready(ctx context.Context) error {
	if h.found.Load() {
		return nil
	}
	h.finding.Lock()
	defer h.finding.Unlock()
	if h.found.Load() || time.Since(h.sought) < findPause {
		return h.missing
	}
	err := h.find(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	h.sought, h.missing = time.Now(), err
	h.found.Store(err == nil)
	return err
}

// find locates the tools, probes their capabilities and sets the concurrency limits.
func (h *Host) find(ctx context.Context) (err error) {
	if err := h.findTools(h.cfg); err != nil {
		return err
	}
	if h.build, err = h.probe(ctx); err != nil {
		return err
	}
	h.queue = newQueue(kernelAtOnce)
	if !h.build.bookmarks {
		h.queue = newQueue(fuseAtOnce)
		h.sends, h.receives = newSlots("send", fuseStreams), newSlots("receive", fuseStreams)
	}
	h.log.Info("storage is ready", "engine", h.build.engine, "version", h.build.version, "zfs", h.zfs, "pools", h.pools)
	return nil
}

// Close does nothing, because every call waits for the processes that it started.
func (h *Host) Close() error { return nil }

// findTools resolves the paths of zfs and zpool, unless a Launcher starts them.
func (h *Host) findTools(cfg Config) (err error) {
	if h.zfs, h.zpool = "zfs", "zpool"; h.launcher != nil {
		return nil
	}
	if h.zfs, err = findTool(cfg.ZFS, "zfs"); err != nil {
		return err
	}
	h.zpool, err = findTool(cfg.Zpool, "zpool")
	return err
}

// findTool resolves a tool to an absolute path.
func findTool(path, name string) (string, error) {
	tries := []string{path}
	if path == "" {
		tries = []string{"/usr/sbin/" + name, "/sbin/" + name, name, "/usr/local/sbin/" + name}
	}
	var errs []error
	for _, t := range tries {
		found, err := exec.LookPath(t)
		if err == nil && found[0] == '/' {
			return found, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", t, err))
	}
	return "", &Error{Op: "open", Object: name, Class: ErrToolMissing, Text: errors.Join(errs...).Error(), Next: nextToolMissing}
}

// allow checks that the names of datasets are valid and belong to a configured pool, and that ZFS is
// available.
func (h *Host) allow(ctx context.Context, op string, datasets ...string) error {
	for _, dataset := range datasets {
		if err := ValidateDataset(dataset); err != nil {
			return &Error{Op: op, Object: dataset, Class: ErrInvalid, Text: err.Error()}
		}
		if !slices.Contains(h.pools, poolOf(dataset)) {
			return &Error{
				Op: op, Object: dataset, Class: ErrNotExist, Text: fmt.Sprintf("pool %s is not among %v", poolOf(dataset), h.pools),
				Next: "add the pool to the agent's configuration",
			}
		}
	}
	return h.ready(ctx)
}

// allowSnapshot is allow for a full snapshot name. It returns the name's two parts.
func (h *Host) allowSnapshot(ctx context.Context, op, full string) (dataset, name string, err error) {
	dataset, name, err = ValidateSnapshot(full)
	if err != nil {
		return "", "", &Error{Op: op, Object: full, Class: ErrInvalid, Text: err.Error()}
	}
	return dataset, name, h.allow(ctx, op, dataset)
}

func (h *Host) allowBookmark(ctx context.Context, op, full string) (dataset string, err error) {
	dataset, _, err = ValidateBookmark(full)
	if err != nil {
		return "", &Error{Op: op, Object: full, Class: ErrInvalid, Text: err.Error()}
	}
	return dataset, h.allow(ctx, op, dataset)
}

// run runs a zfs command on object and returns its output. If zfs reports a missing dataset, run
// checks whether the whole pool is missing.
func (h *Host) run(ctx context.Context, op, object string, args ...string) ([]byte, error) {
	out, err := h.output(ctx, invocation{op: op, object: object, args: args})
	if errors.Is(err, ErrNotExist) {
		err = h.poolOrDataset(ctx, object, err)
	}
	return out, err
}

// poolOrDataset returns ErrPoolUnavailable if the object's pool is not imported, and otherwise the
// error missing. zfs prints the same message in both cases.
func (h *Host) poolOrDataset(ctx context.Context, object string, missing error) error {
	pool := poolOf(object)
	if poolActive(pool) {
		return missing
	}
	there, errs, err := h.present.do(ctx, pool)
	if err != nil || errs[0] != nil || there[0] {
		return missing
	}
	var e *Error
	if !errors.As(missing, &e) {
		return missing
	}
	return &Error{Op: e.Op, Object: e.Object, Class: ErrPoolUnavailable, Text: "no pool " + pool, Next: nextUnavailable(pool, "")}
}

// readPresent reports for each pool whether it is imported. It runs one command per pool, so that the
// failure of one does not affect the others.
func (h *Host) readPresent(ctx context.Context, pools []string) ([]bool, []error) {
	there, errs := make([]bool, len(pools)), make([]error, len(pools))
	for i, pool := range pools {
		_, err := h.output(ctx, invocation{op: "list", object: pool, pool: true, args: []string{"list", "-H", "-o", "name,health", pool}})
		if there[i] = err == nil; !there[i] && !errors.Is(err, ErrNotExist) {
			errs[i] = err
		}
	}
	return there, errs
}
