package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/export"
	"tarn/agent/home"
	"tarn/agent/inventory"
	"tarn/agent/lease"
	"tarn/agent/mirror"
	"tarn/agent/place"
	"tarn/agent/privsep"
	"tarn/agent/units"
	"tarn/internal/account"
	"tarn/internal/durable"
)

// HelperOptions are the parameters of a helper that do not come from agent.toml.
type HelperOptions struct {
	// Deadman is the program that calls RunDeadmanWithin, with its first arguments. The allowed
	// datasets and the data directory are appended.
	Deadman []string
	// DeadmanOnly starts dead-men and does nothing else.
	DeadmanOnly bool
	// Serving, if set, is called once the helper accepts calls.
	Serving func()
}

// RunHelper is the main function of the helper process. Until ctx ends it performs, as root, the
// operations that an agent running as cfg.Helper.User may request. cfg is the agent's configuration,
// which that user must not be able to write (see CheckHelperFile).
func RunHelper(ctx context.Context, cfg Config, o HelperOptions) error {
	log := cfg.Logger
	if log == nil {
		log = cfg.Log.New(os.Stderr)
		cfg.Logger = log
	}
	if o.Serving == nil {
		o.Serving = func() {}
	}
	if cfg.Helper.Socket == "" {
		// This is not an error: the service manager always starts the helper with the agent.
		log.Info("helper.socket is not set: this agent does everything itself, and the helper nothing")
		o.Serving()
		<-ctx.Done()
		return nil
	}
	uid, err := userID(cfg.Helper.User)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.Helper.DataDir, 0o700); err != nil {
		return fmt.Errorf("create the helper's directory: %w", err)
	}
	// The dead-men that the helper starts run as root, and use this watchdog or packet filter.
	if err := lease.Configure(cfg.Helper.DataDir, cfg.Fence.backing()); err != nil {
		return err
	}
	serve := privsep.Config{Policy: cfg.policy(), UID: uid, DeadmanOnly: o.DeadmanOnly, Deadman: cfg.deadman(o.Deadman), Logger: log}
	group, ctx := errgroup.WithContext(ctx)
	socket := cfg.Helper.DeadmanSocket
	if !o.DeadmanOnly {
		recallAsked(ctx, cfg)
		socket = cfg.Helper.Socket
		exporter, err := helperExports(ctx, cfg, log)
		if err != nil {
			return err
		}
		serve.Exporter, serve.Addresses, serve.Targets = exporter, exporter, units.OfHost()
		storage, err := rootStorage(cfg)
		if err != nil {
			return err
		}
		defer storage.Close() //nolint:errcheck // the process ends
		if serve.Policy.Places, err = cfg.openRecordOfPlaces(cfg.placeConfig(storage)); err != nil {
			return err
		}
		group.Go(func() error { return exporter.Run(ctx) })
	}
	if !o.DeadmanOnly && cfg.Writable.Engine != "" {
		engine, err := openEngine(cfg, cfg.Helper.DataDir, mirror.DialAgent(cfg.DataDir), log)
		if err != nil {
			return err
		}
		serve.Mirror = engine
		group.Go(func() error { return engine.Run(ctx) })
	}
	listener, err := privsep.Listen(ctx, socket, uid)
	if err != nil {
		return err
	}
	o.Serving()
	log.Info("helper serves", "socket", socket, "uid", uid, "pools", serve.Policy.Pools, "base", serve.Policy.Base)
	group.Go(func() error { return privsep.NewServer(serve).Run(ctx, listener) })
	return group.Wait()
}

// helperExports creates the NFS servers in the helper, and records them on disk so that the dead-man
// can find them.
func helperExports(ctx context.Context, cfg Config, log *slog.Logger) (Exporter, error) {
	cfg.DataDir = cfg.Helper.DataDir
	exporter, err := openExports(cfg, nil, log)
	if err != nil {
		return nil, err
	}
	return exporter, export.Succeed(ctx, cfg.DataDir, exporter)
}

// policy returns the rules against which the helper checks calls.
func (c Config) policy() privsep.Policy {
	p := privsep.Policy{Base: c.Base, KeyDir: c.Encryption.KeyDir, Adopt: c.Helper.Adopt}
	for _, pool := range c.Pools {
		p.Pools = append(p.Pools, privsep.Pool{Name: pool.Name, Mountpoint: pool.Mountpoint})
	}
	return p
}

// deadman returns the command line of a dead-man that may fence only below the pools' base datasets.
func (c Config) deadman(program []string) []string {
	if len(program) == 0 {
		return nil
	}
	command := append([]string{}, program...)
	for _, pool := range c.Pools {
		command = append(command, "--within="+pool.Name+"/"+c.Base)
	}
	return append(command, c.Helper.DataDir)
}

// startDeadman returns a function that starts the dead-man as root through the helper. It returns nil
// if no helper is configured.
func (h HelperConfig) startDeadman() func(orders, answers *os.File) (lease.Process, error) {
	if h.DeadmanSocket == "" {
		return nil
	}
	return func(orders, answers *os.File) (lease.Process, error) {
		return privsep.Client{Socket: h.DeadmanSocket}.StartDeadman(orders, answers)
	}
}

// userID resolves a user name or a decimal number to a UID.
func userID(name string) (uint32, error) {
	if n, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(n), nil
	}
	uid, err := account.UID(name)
	if err != nil {
		return 0, fmt.Errorf("helper.user: %w", err)
	}
	return uid, nil
}

// CheckHelperFile returns an error unless only root can change the configuration file. The file
// controls the operations that the helper performs as root.
func CheckHelperFile(file string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Uid != 0 || info.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("%s must belong to root and be writable by nobody else: chown root %s; chmod go-w %s", file, file, file)
	}
	return nil
}

// RunDeadmanWithin is RunDeadman for a dead-man that the helper starts. It does not trust the agent's
// orders, and fences only ZFS datasets at or below those in within, and claimed ones in place.
func RunDeadmanWithin(dir string, within []string, log *slog.Logger) error {
	steps := newFencer(dir)
	return lease.DeadmanMain(dir, func(t lease.Target, grace time.Duration) error {
		if t.Container.Root != "" && !place.Handed(dir, t.Container.Root, true) {
			t.Container = lease.Container{}
		}
		if t.Engine == StorageZFS && t.Replica != "" {
			return steps.fence(t, grace)
		}
		for _, root := range within {
			if (t.Engine == StorageZFS || t.Engine == targetAddress) && (t.Dataset == root || strings.HasPrefix(t.Dataset, root+"/")) {
				return steps.fence(t, grace)
			}
		}
		return fmt.Errorf("dataset %s is not below %s: it is not this agent's", path.Clean(t.Dataset), strings.Join(within, ", "))
	}, log)
}

// RecallAdopted rebuilds the helper's record of adopted datasets and of replicas in place from the marks
// on the pools, so that they keep their mountpoints in a new installation. It must run as root, before
// the helper starts.
func RecallAdopted(ctx context.Context, cfg Config) error { return recall(ctx, cfg, cfg.Pools) }

// AskRecall makes the helper do that for one pool when it starts next. It requires root.
func AskRecall(cfg Config, pool string) error { return durable.Replace(cfg.recallFile(pool), nil) }

func (c Config) recallFile(pool string) string {
	return filepath.Join(c.Defaults().Helper.DataDir, "recall."+pool)
}

// recallAsked carries out the requests of AskRecall. One that fails stays for the next start.
func recallAsked(ctx context.Context, cfg Config) {
	for _, pool := range cfg.Pools {
		if _, err := os.Stat(cfg.recallFile(pool.Name)); err != nil {
			continue
		}
		err := recall(ctx, cfg, []PoolConfig{pool})
		if err == nil {
			err = os.Remove(cfg.recallFile(pool.Name))
		}
		if err != nil {
			cfg.Logger.Warn("the replicas of an earlier installation could not be recorded", "pool", pool.Name, "err", err)
		}
	}
}

func recall(ctx context.Context, cfg Config, pools []PoolConfig) error {
	storage, err := rootStorage(cfg)
	if err != nil {
		return err
	}
	places, err := place.Open(cfg.placeConfig(storage))
	if err != nil {
		return errors.Join(err, storage.Close())
	}
	var errs []error
	for _, pool := range pools {
		list, err := storage.Datasets(ctx, pool.Name)
		errs = append(errs, unlessMissing(err))
		for _, d := range list {
			name, assignments := home.Assignments(d)
			if id, kind := inventory.HeldBy(d, cfg.root(pool.Name)), inventory.KindOf(d); id != "" && kind != "" {
				errs = append(errs, places.Recall(place.Record{Place: place.Place{Replica: id, Dataset: d.Name, Tree: inventory.TreeOf(d), Kind: kind}, GUID: d.GUID, Volume: d.Volume}))
			} else if id != "" {
				errs = append(errs, places.Recall(place.Record{Place: place.Place{Replica: id, Dataset: d.Name, Path: d.Mountpoint, Tree: inventory.TreeOf(d)}, GUID: d.GUID, Original: assignments}))
			} else if name != "" && path.Dir(d.Name) == cfg.root(pool.Name) {
				errs = append(errs, places.PutRenamed(name, place.Record{Renaming: place.Taken, Found: d.Mountpoint, Original: assignments}, privsep.CheckPath))
			}
		}
	}
	return errors.Join(append(errs, storage.Close())...)
}
