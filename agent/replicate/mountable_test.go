package replicate

import (
	"context"
	"maps"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/zfs"
)

// neverRemounts is a storage whose mounts stay read-only when the property changes.
type neverRemounts struct {
	testStorage
	// busy makes unmounts fail, and hopeless makes new mounts read-only, too.
	busy, hopeless                     atomic.Bool
	ignored, unmounts, refused, forced atomic.Int32
}

func (s *neverRemounts) Set(ctx context.Context, name string, props map[string]string) error {
	if d, _ := s.Dataset(ctx, name); (d.Mounted || s.hopeless.Load()) && props[zfs.PropReadOnly] == off {
		s.ignored.Add(1)
		props = maps.Clone(props)
		delete(props, zfs.PropReadOnly)
	}
	return s.testStorage.Set(ctx, name, props)
}

func (s *neverRemounts) Unmount(ctx context.Context, name string, force bool) error {
	if force {
		s.forced.Add(1)
	} else if s.busy.Load() {
		s.refused.Add(1)
		return &zfs.Error{Op: "unmount", Object: name, Class: zfs.ErrBusy}
	}
	s.unmounts.Add(1)
	return s.testStorage.Unmount(ctx, name, force)
}

// promoteStuckMount makes a mounted copy the owner.
func promoteStuckMount(t *testing.T, before func(*testHost, *neverRemounts)) (*testHost, *neverRemounts) {
	stuck := &neverRemounts{testStorage: inMemory(t, 1)}
	c, a, b := pairOn(t, func(t *testing.T, i int) testStorage { return []testStorage{inMemory(t, 0), stuck}[i] })
	c.until("in sync", inSync(a, b))
	c.until("the copy is exported", func() bool { _, ok := b.exported(); return ok })
	c.demote(a, b, 1)
	before(b, stuck)
	stuck.unmounts.Store(0)
	b.lease.set(2)
	b.assign(b.active(2))
	return b, stuck
}

func TestMountThatStaysReadOnlyIsReplaced(t *testing.T) {
	b, stuck := promoteStuckMount(t, func(*testHost, *neverRemounts) {})
	b.c.until("it is writable, or has tried often", func() bool { return b.report().GetWritable() || stuck.ignored.Load() > 3*remountAfter })
	if r := b.report(); !r.GetWritable() || stuck.unmounts.Load() != 1 {
		t.Fatalf("after %d unmounts it reports %v", stuck.unmounts.Load(), r)
	}
	b.write("more\n")
}

func TestRemountWaitsForReaders(t *testing.T) {
	b, stuck := promoteStuckMount(t, func(_ *testHost, s *neverRemounts) { s.busy.Store(true) })
	b.c.until("it has tried often", func() bool { return stuck.refused.Load() > forceAfter+1 || stuck.forced.Load() > 0 })
	if r := b.report(); r.GetWritable() || r.GetError() == nil || stuck.forced.Load() > 0 {
		t.Fatalf("after %d forced unmounts it reports %v", stuck.forced.Load(), r)
	}
	stuck.busy.Store(false)
	b.c.until("it is writable", func() bool { return b.report().GetWritable() })
}

func TestMountThatCannotBeReplacedNamesTheCommand(t *testing.T) {
	for name, c := range map[string]struct {
		before   func(*testHost, *neverRemounts)
		unmounts int32
	}{
		"the new mount is read-only, too": {func(_ *testHost, s *neverRemounts) { s.hopeless.Store(true) }, 1},
		"a child is mounted": {func(b *testHost, s *neverRemounts) {
			b.c.must(s.Create(t.Context(), b.dataset()+"/child", nil, false))
			b.c.must(s.Mount(t.Context(), b.dataset()+"/child"))
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			b, stuck := promoteStuckMount(t, c.before)
			b.c.until("it has tried often", func() bool { return stuck.ignored.Load() > 3*remountAfter })
			r := b.report()
			if r.GetWritable() || !strings.Contains(r.GetError().GetMessage(), "mount -o remount,rw") || stuck.unmounts.Load() != c.unmounts {
				t.Errorf("after %d unmounts it reports %v", stuck.unmounts.Load(), r)
			}
		})
	}
}
