package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tarn/internal/loop"
	"tarn/zfs"
)

// Unavailable is the health of a pool that the storage does not list or cannot open.
const Unavailable = "UNAVAIL"

// Inventory lists the storage engine's capabilities and pools.
type Inventory interface {
	Capabilities(ctx context.Context) (zfs.Capabilities, error)
	Pools(ctx context.Context) ([]zfs.PoolStatus, error)
}

// Watch monitors the status of the configured pools, and decides whether each is usable. A missing,
// exported or suspended pool does not stop the agent: the host reports it, and resumes when the pool
// is back. Safe for concurrent use, except that calls of Look and Run must not overlap.
type Watch struct {
	Inventory Inventory
	Names     []string      // the configured pools
	Base      string        // the name of tarn's dataset below each pool
	Every     time.Duration // interval between checks
	// Prepare makes a pool usable after it has appeared. It is retried until it succeeds.
	Prepare func(ctx context.Context, pool string) error
	// Changed is called with the pools that became usable or unusable.
	Changed func(usable, lost []string)
	Log     *slog.Logger

	mu       sync.Mutex
	seen     []zfs.PoolStatus // as last listed
	prepared map[string]zfs.GUID
	problems map[string]error // why each unusable pool is so; nil before the first check
}

// Run calls Look periodically until ctx ends.
func (p *Watch) Run(ctx context.Context) error {
	for range loop.Ticks(ctx, p.Every) {
		p.Look(ctx)
	}
	return nil
}

// Look reads the pools' status once, prepares those that have appeared, and calls Changed if needed.
func (p *Watch) Look(ctx context.Context) {
	list, err := p.Inventory.Pools(ctx)
	if ctx.Err() != nil {
		return
	}
	next := make(map[string]error, len(p.Names))
	for _, name := range p.Names {
		problem := err
		if err == nil {
			problem = p.examine(ctx, name, Find(list, name))
		}
		if problem != nil {
			next[name] = problem
		}
	}
	if ctx.Err() != nil {
		return
	}
	usable, lost := p.note(withOwnReservation(list, p.Base), next)
	if len(usable)+len(lost) > 0 {
		p.Changed(usable, lost)
	}
}

// examine returns the reason why a pool is unusable, or nil. It first prepares a healthy pool that has
// appeared since the last check or has a new GUID.
func (p *Watch) examine(ctx context.Context, name string, s zfs.PoolStatus) error {
	p.mu.Lock()
	known, prepared := p.prepared[name]
	p.mu.Unlock()
	if s.Name == "" || known != s.GUID {
		prepared = false
	}
	if err := usable(name, s); err != nil {
		p.remember(name, s.GUID, prepared)
		return err
	}
	if prepared {
		return nil
	}
	err := p.Prepare(ctx, name)
	if err != nil {
		err = fmt.Errorf("pool %s cannot be prepared: %w", name, err)
	}
	p.remember(name, s.GUID, err == nil)
	return err
}

func (p *Watch) remember(name string, guid zfs.GUID, prepared bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if prepared {
		if p.prepared == nil {
			p.prepared = map[string]zfs.GUID{}
		}
		p.prepared[name] = guid
	} else {
		delete(p.prepared, name)
	}
}

// usable returns an error, with its remedy, if the pool's health does not allow using it.
func usable(name string, s zfs.PoolStatus) error {
	switch {
	case s.Name == "" || s.Health == Unavailable && s.GUID == 0:
		return fmt.Errorf("%w: pool %s is not imported: see what `zpool import` finds, then `zpool import %s`; if it has another name now, `tarn setup --reclaim NEW --was %[3]s`", zfs.ErrPoolUnavailable, name, name)
	case s.Health == "SUSPENDED":
		return fmt.Errorf("%w: pool %s is suspended: repair its devices, then `zpool clear %s`", zfs.ErrPoolUnavailable, name, name)
	case s.Health != "" && s.Health != "ONLINE" && s.Health != "DEGRADED":
		return fmt.Errorf("%w: pool %s is %s: see `zpool status %s`", zfs.ErrPoolUnavailable, name, s.Health, name)
	}
	return nil
}

// note stores the result of a check, logs changes, and returns the pools that became usable or
// unusable.
func (p *Watch) note(list []zfs.PoolStatus, next map[string]error) (usable, lost []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, first := p.problems, p.problems == nil
	for _, name := range p.Names {
		was, is := before[name], next[name]
		switch {
		case is != nil && (first || was == nil):
			lost = append(lost, name)
			p.Log.Log(context.Background(), levelOf(Find(list, name), is), "pool cannot be used", "pool", name, "err", is)
		case is == nil && (first || was != nil || Find(list, name).GUID != Find(p.seen, name).GUID):
			usable = append(usable, name)
			p.Log.Info("pool can be used", "pool", name)
		case is != nil && was.Error() != is.Error():
			p.Log.Error("pool still cannot be used", "pool", name, "err", is)
		}
	}
	p.seen, p.problems = list, next
	return usable, lost
}

// levelOf returns the level at which a pool's problem is logged. A pool that is not imported may be a disk that was
// ejected; the replicas that need it log their own errors.
func levelOf(s zfs.PoolStatus, problem error) slog.Level {
	if s.GUID == 0 && errors.Is(problem, zfs.ErrPoolUnavailable) {
		return slog.LevelInfo
	}
	return slog.LevelError
}

// Prepared returns the GUID of the pool that was prepared under a name, or 0.
func (p *Watch) Prepared(name string) zfs.GUID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.prepared[name]
}

// unknown is the health of pools that could not be listed. They may still be serving, so it triggers
// no failover.
const unknown = "UNKNOWN"

// Status returns the last seen status of every configured pool. A pool that was not listed has no
// size, and the health Unavailable or unknown.
func (p *Watch) Status() []zfs.PoolStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make([]zfs.PoolStatus, 0, len(p.Names))
	for _, name := range p.Names {
		s := Find(p.seen, name)
		if s.Name == "" {
			s = zfs.PoolStatus{Name: name, Health: Unavailable}
			if !errors.Is(p.problems[name], zfs.ErrPoolUnavailable) {
				s.Health = unknown
			}
		}
		all = append(all, s)
	}
	return all
}

// Err returns the problems of all unusable pools, or nil.
func (p *Watch) Err(except ...string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problems []error
	for _, name := range p.Names {
		if err := p.problems[name]; err != nil && !slices.Contains(except, name) && !slices.ContainsFunc(problems, func(told error) bool { return errors.Is(told, err) }) {
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

// Present returns the configured pools that were imported at the last check, whether usable or not.
func (p *Watch) Present() []string {
	var names []string
	for _, s := range p.Status() {
		if s.GUID != 0 || s.Health != Unavailable {
			names = append(names, s.Name)
		}
	}
	return names
}

// Unprepared returns an error if a pool is missing or not yet prepared, so that nothing may be done on
// it. A suspended pool stays prepared, because its replicas still need their workers.
func (p *Watch) Unprepared(name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.prepared[name]; ok {
		return nil
	}
	if err := p.problems[name]; err != nil {
		return err
	}
	return fmt.Errorf("%w: pool %s has not been looked at yet", zfs.ErrPoolUnavailable, name)
}

// Missing returns the reason why a pool was unusable at the last check, or nil.
func (p *Watch) Missing(name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.problems[name]
}

// Find returns the status of the named pool, or the zero value if it is not in the list.
func Find(pools []zfs.PoolStatus, name string) zfs.PoolStatus {
	if i := slices.IndexFunc(pools, func(p zfs.PoolStatus) bool { return p.Name == name }); i >= 0 {
		return pools[i]
	}
	return zfs.PoolStatus{}
}
