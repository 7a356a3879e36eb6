package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// closedPool is a pool with a Closer. Its datasets are named after what they are, and start mounted and writable.
type closedPool struct {
	*memzfs.Host
	closer   *Closer
	commands atomic.Int64
	refuses  atomic.Bool // fences fail
	mu       sync.Mutex
	entitled map[string]bool
}

func newClosedPool(t *testing.T) *closedPool {
	p := &closedPool{Host: memzfs.New(1, "tank"), entitled: map[string]bool{"tank/served": true}}
	owner := func(more ...string) map[string]string {
		props := map[string]string{naming.MarkReplica: "r", naming.MarkRole: inventory.RolePrimary}
		for _, mark := range more {
			props[mark] = "tarn"
		}
		return props
	}
	for name, props := range map[string]map[string]string{
		"plain": nil, "served": owner(naming.MarkPlace), "former": owner(naming.MarkPlace), "resting": owner(naming.MarkPlace), "tarn/r": owner(),
		"source": owner(naming.MarkSource), "backup": owner(naming.MarkPlace, naming.MarkInert),
	} {
		if err := errors.Join(p.Create(t.Context(), "tank/"+name, props, true), p.Mount(t.Context(), "tank/"+name)); err != nil {
			t.Fatal(err)
		}
	}
	_ = p.Unmount(t.Context(), "tank/resting", false)
	p.SetHooks(func(_ int, op, _ string) error {
		if p.commands.Add(1); op == "fence" && p.refuses.Load() {
			return zfs.ErrHung
		}
		return nil
	}, nil)
	p.closer = &Closer{
		Storage: p, Pool: inventory.New(p, "tank/tarn"), GUID: func() zfs.GUID { return 1 }, Entitled: p.rights,
		Closed: func(string, error) {}, Log: slog.New(slog.DiscardHandler),
	}
	go func() { _ = p.closer.Run(t.Context()) }()
	return p
}

func (p *closedPool) rights() map[string]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.entitled)
}

func (p *closedPool) entitle(name string, may bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entitled[name] = may
}

// takesWritesAfter reports whether a dataset is mounted and writable after a time.
func (p *closedPool) takesWritesAfter(d time.Duration, name string) bool {
	time.Sleep(d)
	synctest.Wait()
	names, _ := p.Writable(context.Background())
	return slices.Contains(names, name)
}

func TestOnlyReplicasWithoutARightAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClosedPool(t)
		time.Sleep(7 * time.Second)
		for name, open := range map[string]bool{"plain": true, "served": true, "source": true, "backup": true, "former": false, "tarn/r": false, "resting": false} {
			if d, _, _ := p.Peek("tank/" + name); d.Mounted != open || d.ReadOnly == open {
				t.Errorf("%s is mounted: %t, read-only: %t", name, d.Mounted, d.ReadOnly)
			}
		}
		if got := p.closer.Closings(); len(got) != 2 || got[0].Dataset != "tank/former" || got[0].Error != "" {
			t.Errorf("it tells of %v", got)
		}
		if err := p.Mount(t.Context(), "tank/former"); err != nil {
			t.Fatal(err)
		}
		before := p.commands.Load()
		if time.Sleep(time.Hour); p.commands.Load() != before || !slices.Contains(p.Mounted(), "tank/former") {
			t.Errorf("an idle hour with a read-only mount took %d commands, and left the mounts %v", p.commands.Load()-before, p.Mounted())
		}
	})
}

func TestOwnerThatSoonGetsItsRightIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClosedPool(t)
		time.Sleep(closeAfter)
		p.entitle("tank/former", true)
		p.entitle("tank/resting", true)
		if !p.takesWritesAfter(time.Minute, "tank/former") {
			t.Error("it was fenced")
		}
		if d, _, _ := p.Peek("tank/resting"); d.ReadOnly {
			t.Error("it was made read-only")
		}
	})
}

func TestAdoptedDatasetIsNoLongerForeign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClosedPool(t)
		time.Sleep(time.Minute)
		p.entitle("tank/plain", false)
		if !p.takesWritesAfter(time.Minute, "tank/plain") {
			t.Error("it was fenced before its adoption")
		}
		err := p.Set(t.Context(), "tank/plain", map[string]string{naming.MarkReplica: "p", naming.MarkRole: inventory.RolePrimary, naming.MarkPlace: "tarn"})
		if err != nil || p.takesWritesAfter(10*time.Second, "tank/plain") {
			t.Errorf("it takes writes without a right: %v", err)
		}
	})
}

func TestFailedFenceIsToldAndRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClosedPool(t)
		time.Sleep(time.Minute + time.Second)
		p.refuses.Store(true)
		p.entitle("tank/served", false)
		told := func() string {
			all := p.closer.Closings()
			return all[slices.IndexFunc(all, func(c Closing) bool { return c.Dataset == "tank/served" })].Error
		}
		if !p.takesWritesAfter(10*time.Second, "tank/served") || told() == "" {
			t.Errorf("it tells of %v", p.closer.Closings())
		}
		if p.refuses.Store(false); p.takesWritesAfter(closeEvery, "tank/served") || told() != "" {
			t.Errorf("after the repair it tells of %v", p.closer.Closings())
		}
	})
}

func TestRenamedOwnerIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClosedPool(t)
		p.entitle("r", true)
		if !p.takesWritesAfter(time.Minute, "tank/former") {
			t.Error("it was fenced")
		}
	})
}

// slowFences is a Fencer whose fences take a second.
type slowFences struct {
	Fencer
	begun atomic.Int64
}

func (s *slowFences) FenceWritable(ctx context.Context, name string) error {
	s.begun.Add(1)
	time.Sleep(time.Second)
	return s.Fencer.FenceWritable(ctx, name)
}

func TestNoFenceBeginsAfterTheRightHasCome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool, rights := memzfs.New(1, "tank"), map[string]bool{}
		for i := range 3 * closeAtOnce {
			name := fmt.Sprint("tank/d", i)
			marks := map[string]string{naming.MarkReplica: fmt.Sprint("r", i), naming.MarkRole: inventory.RolePrimary, naming.MarkPlace: "tarn"}
			if err := errors.Join(pool.Create(t.Context(), name, marks, true), pool.Mount(t.Context(), name)); err != nil {
				t.Fatal(err)
			}
			rights[name] = true
		}
		storage := &slowFences{Fencer: pool}
		comes := time.Now().Add(2*closeEvery + time.Second/2)
		closer := &Closer{
			Storage: storage, Pool: inventory.New(pool, "tank/tarn"), GUID: func() zfs.GUID { return 1 },
			Entitled: func() map[string]bool {
				if time.Now().Before(comes) {
					return nil
				}
				return rights
			},
			Closed: func(string, error) {}, Log: slog.New(slog.DiscardHandler),
		}
		go func() { _ = closer.Run(t.Context()) }()
		if time.Sleep(time.Minute); storage.begun.Load() != closeAtOnce {
			t.Errorf("%d fences, and only %d began without a right", storage.begun.Load(), closeAtOnce)
		}
	})
}
