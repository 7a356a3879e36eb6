package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tarn/zfs"
)

// Unavailable is the health of a pool that the storage does not show, or cannot
// say anything about.
const Unavailable = "UNAVAIL"

// Inventory says what the storage is and has.
type Inventory interface {
	Capabilities(ctx context.Context) (zfs.Capabilities, error)
	Pools(ctx context.Context) ([]zfs.PoolStatus, error)
}

// Watch looks after the configured pools: what the storage says of them, and
// whether they may be used. One that is missing, exported or suspended is no
// reason to end: the host says so, and goes on when the pool is back. Safe for
// concurrent use; look and run are for one caller.
type Watch struct {
	Inventory Inventory
	Names     []string      // of the configured pools
	Every     time.Duration // between two looks
	// Prepare makes a pool that came (back) usable. It is repeated until it succeeds.
	Prepare func(ctx context.Context, pool string) error
	// Changed hears that pools became usable, or ceased to be.
	Changed func(usable, lost []string)
	Log     *slog.Logger

	mu       sync.Mutex
	seen     []zfs.PoolStatus // as last listed
	prepared map[string]zfs.GUID
	problems map[string]error // of pools that cannot be used; nil before the first look
}

// Run looks until ctx ends.
func (p *Watch) Run(ctx context.Context) error {
	ticker := time.Tick(p.Every)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		}
		p.Look(ctx)
	}
}

// Look asks the storage once, and makes usable what is.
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
	usable, lost := p.note(list, next)
	if len(usable)+len(lost) > 0 {
		p.Changed(usable, lost)
	}
}

// examine tells what stands in the way of using a pool, and prepares one that has
// come back since the last look, or is another one than it was.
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

// usable judges a pool by its health, and names the next step.
func usable(name string, s zfs.PoolStatus) error {
	switch {
	case s.Name == "" || s.Health == Unavailable && s.GUID == 0:
		return fmt.Errorf("%w: pool %s is not imported: see what `zpool import` finds, then `zpool import %s`", zfs.ErrPoolUnavailable, name, name)
	case s.Health == "SUSPENDED":
		return fmt.Errorf("%w: pool %s is suspended: repair its devices, then `zpool clear %s`", zfs.ErrPoolUnavailable, name, name)
	case s.Health != "" && s.Health != "ONLINE" && s.Health != "DEGRADED":
		return fmt.Errorf("%w: pool %s is %s: see `zpool status %s`", zfs.ErrPoolUnavailable, name, s.Health, name)
	}
	return nil
}

// note keeps what a look found and says what is different.
func (p *Watch) note(list []zfs.PoolStatus, next map[string]error) (usable, lost []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, first := p.problems, p.problems == nil
	for _, name := range p.Names {
		was, is := before[name], next[name]
		switch {
		case is != nil && (first || was == nil):
			lost = append(lost, name)
			p.Log.Error("pool cannot be used", "pool", name, "err", is)
		case is == nil && (first || was != nil):
			usable = append(usable, name)
			p.Log.Info("pool can be used", "pool", name)
		case is != nil && was.Error() != is.Error():
			p.Log.Error("pool still cannot be used", "pool", name, "err", is)
		}
	}
	p.seen, p.problems = list, next
	return usable, lost
}

// unknown is the health of pools that could not be listed. They may well serve, so no failover follows.
const unknown = "UNKNOWN"

// Status is every configured pool as last seen; one that is not there is
// unavailable and has no size.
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

// Err is nil when all pools can be used.
func (p *Watch) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problems []error
	for _, name := range p.Names {
		if err := p.problems[name]; err != nil && !slices.ContainsFunc(problems, func(told error) bool { return errors.Is(told, err) }) {
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

// Present are the configured pools that were there at the last look, usable or not.
func (p *Watch) Present() []string {
	var names []string
	for _, s := range p.Status() {
		if s.GUID != 0 || s.Health != Unavailable {
			names = append(names, s.Name)
		}
	}
	return names
}

// Unprepared is why nothing may be done on a pool: it is not there, or not yet made
// ready. One that is suspended stays prepared: what is on it still has to be taken care of.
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

// Missing reports that a pool could not be used at the last look.
func (p *Watch) Missing(name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.problems[name]
}

// Find returns the status of a pool; without a name if the list has none.
func Find(pools []zfs.PoolStatus, name string) zfs.PoolStatus {
	if i := slices.IndexFunc(pools, func(p zfs.PoolStatus) bool { return p.Name == name }); i >= 0 {
		return pools[i]
	}
	return zfs.PoolStatus{}
}
