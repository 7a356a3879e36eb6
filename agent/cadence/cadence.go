package cadence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"tarn/agent/catalog"
	"tarn/agent/stream"
	"tarn/zfs"
)

// Engine is the storage as the cadence needs it.
type Engine interface {
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
	Named(ctx context.Context, names ...string) ([]zfs.Version, error)
	Snapshot(ctx context.Context, names ...string) error
}

// Config of a Cadence. All fields but Sync and CheapCalls are required.
type Config struct {
	Engine Engine
	// Root is the dataset above all replicas of the pool: pool/base.
	Root string
	// Sync makes a listing show what was written before the call. Nil: listings always do.
	Sync func(ctx context.Context) error
	// CheapCalls says that a call to Engine starts no process. Then only the datasets that matter are
	// looked at, each by itself.
	CheapCalls bool
	// Board receives every new head.
	Board  *stream.Board
	Logger *slog.Logger
}

// Tracked is an active replica that wants snapshots.
type Tracked struct {
	Share   string
	Replica string
	Dataset string
	Epoch   uint64
	// Catalog has the dataset's versions, and gets what the cadence lists and takes. Nil: nobody
	// else asks for them.
	Catalog *catalog.Catalog
	// Every is the interval between snapshots; 0: 15 s. Due times are its multiples on the
	// calendar, so that shares of equal intervals are due together.
	Every time.Duration
	// Peers are the ids of the hosts that follow. Without any, and without History, only wanted snapshots
	// are taken.
	Peers []string
	// History says that a retention policy keeps the share's past.
	History bool
	// Renewals counts the times that a snapshot was needed although nothing was written.
	Renewals uint64
	// Wanted are the names of users' snapshots that have to exist. A missing one is taken at once.
	Wanted []string
	// Resyncs are the generations of the resyncs that followers were asked for, by replica.
	// When one changes, a snapshot of what is written by then is taken at once. Nobody
	// changes the map.
	Resyncs map[string]uint64
	// Notify is called after a snapshot was taken or failed, and when the dataset is found
	// unmounted or idle. It must neither block nor call back.
	Notify func()
}

// Tracking is what the cadence last saw of a replica.
type Tracking struct {
	Head  zfs.Version // newest snapshot; zero if there is none yet
	AsOf  time.Time   // when the live data were last known equal to Head; zero: never
	Dirty int64       // bytes written since; -1 unknown
	Idle  bool        // nobody had written since Head when this was seen last
	Used  int64       // bytes
	// SnapshotsUsed is the part of Used that only snapshots use.
	SnapshotsUsed int64
	Mounted       bool
	Below         string // a dataset below this one, which no snapshot of it holds; "" for none
	// Listed is when this was seen; zero: not yet.
	Listed time.Time
	// Taken counts snapshots taken since the replica is tracked.
	Taken uint64
	// Resynced are the resyncs whose data are all in Head.
	Resynced map[string]uint64
	// Err is the last failure to take one, nil after a success; Failing is when
	// the first of the row was.
	Err     error
	Failing time.Time
}

// Cadence takes the snapshots of all active replicas of one pool. It is safe for concurrent
// use; Run is called once.
type Cadence struct {
	cfg  Config
	wake chan struct{}

	batch sync.Mutex // held while a batch runs
	quiet bool       // the last batch found something unchanged; guarded by batch
	mu    sync.Mutex
	all   map[string]*entry // by replica
	// restUntil is when the bytes written are counted again; guarded by mu.
	restUntil time.Time
}

type entry struct {
	Tracked
	seen Tracking
	// listedAt is when the cadence listed the versions; the zero time asks for a new listing.
	listedAt time.Time
	// changed is when a snapshot was taken or destroyed last before that, if that tells
	// whether one was since; zero: it does not.
	changed time.Time
	// froze is how many bytes the head took in since previous; -1 unknown.
	froze    int64
	previous zfs.GUID
	seq      uint64 // last number used in this epoch
	due      time.Time
	// renewed is Renewals as of the newest snapshot, renewing as of the one that is being taken.
	renewed, renewing uint64
	// serving are the resyncs that the running round began with.
	serving map[string]uint64
}

const (
	defaultEvery = 15 * time.Second
	// relist is how old a listing may be that a snapshot is taken on: what others did
	// to the snapshots meanwhile shows when they are listed, or when a stream needs one.
	relist = 5 * time.Minute
)

// New returns a cadence that tracks nothing. It starts nothing. The error is zfs.ErrInvalid
// if a required field is missing.
func New(cfg Config) (*Cadence, error) {
	if cfg.Engine == nil || cfg.Root == "" || cfg.Board == nil || cfg.Logger == nil {
		return nil, fmt.Errorf("cadence needs engine, root, board and logger: %w", zfs.ErrInvalid)
	}
	return &Cadence{cfg: cfg, wake: make(chan struct{}, 1), all: map[string]*entry{}, quiet: true}, nil
}

// Set begins to track a replica, or changes what it wants.
func (c *Cadence) Set(t Tracked) {
	if t.Every <= 0 {
		t.Every = defaultEvery
	}
	t.Peers, t.Wanted = slices.Clone(t.Peers), slices.Clone(t.Wanted)
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.all[t.Replica]
	if ok && e.Epoch == t.Epoch && e.Dataset == t.Dataset && e.Share == t.Share {
		if e.Every == t.Every && slices.Equal(e.Peers, t.Peers) && slices.Equal(e.Wanted, t.Wanted) && maps.Equal(e.Resyncs, t.Resyncs) &&
			e.History == t.History && e.Renewals == t.Renewals {
			e.Notify = t.Notify
			return
		}
		if !slices.Equal(e.Wanted, t.Wanted) {
			e.listedAt = time.Time{} // one may be wanted again that is gone by now
		}
		if t.Every < e.Every {
			e.seen.Idle = false // so that the next look tells
		}
		// What names the dataset stays as it is: a running batch reads it.
		e.Every, e.Peers, e.Wanted, e.Resyncs, e.Notify = t.Every, t.Peers, t.Wanted, t.Resyncs, t.Notify
		e.History, e.Renewals = t.History, t.Renewals
	} else {
		t.Catalog = cmp.Or(t.Catalog, new(catalog.Catalog))
		e = &entry{Tracked: t}
		c.all[t.Replica] = e
	}
	e.due = time.Time{}
	c.poke()
}

// Remove stops tracking a replica, and withdraws it from the board. After it returned no
// snapshot of the replica is taken any more. It waits for one that is being taken.
func (c *Cadence) Remove(replicaID string) {
	c.mu.Lock()
	_, ok := c.all[replicaID]
	delete(c.all, replicaID)
	c.mu.Unlock()
	if !ok {
		return
	}
	c.batch.Lock()
	defer c.batch.Unlock()
	c.cfg.Board.Withdraw(replicaID)
}

// Tracking returns what was last seen of a replica. ok is false if it is not tracked.
func (c *Cadence) Tracking(replicaID string) (t Tracking, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.all[replicaID]
	if !ok {
		return Tracking{}, false
	}
	return e.seen, true
}

// Listed returns the versions in the catalog of a tracked replica, and nil for any other.
func (c *Cadence) Listed(replicaID string) []zfs.Version {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.all[replicaID]; ok {
		return e.Catalog.Versions()
	}
	return nil
}

// TakeNow makes every tracked replica due at once. Benchmarks begin a round with it.
func (c *Cadence) TakeNow() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.all {
		e.due = time.Time{}
	}
	c.poke()
}

func (c *Cadence) poke() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Run takes snapshots until ctx ends, which is the only error it returns.
func (c *Cadence) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.wake:
		case <-timer.C:
		}
		if err := errors.Join(c.tick(ctx), c.watch(ctx)); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("snapshot round failed", "root", c.cfg.Root, "err", err)
		}
		timer.Reset(c.next(time.Now()))
	}
}

// next is how long until the first replica is due; never longer than its own
// cadence, whatever the calendar does meanwhile.
func (c *Cadence) next(now time.Time) time.Duration {
	wait := c.untilLook(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.all {
		wait = min(wait, e.Every, max(e.due.Sub(now), 0))
	}
	return wait
}

// dueEntries claims what is due and sets its next time on the calendar.
func (c *Cadence) dueEntries(now time.Time) []*entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	var list []*entry
	for _, e := range c.all {
		// A calendar that jumped back must not silence anybody.
		if e.due.After(now) && e.due.Sub(now) <= e.Every {
			continue
		}
		e.due, e.serving = now.Truncate(e.Every).Add(e.Every), e.Resyncs
		list = append(list, e)
	}
	return list
}
