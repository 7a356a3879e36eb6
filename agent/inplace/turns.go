package inplace

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// turns wakes the tasks that wait for the mount or unmount of another dataset. The zero value is ready for use.
type turns struct {
	mu      sync.Mutex
	waiting map[string]chan struct{} // by dataset
	listed  map[string]listing       // by dataset
	table   mounts.Table
	sorted  []zfs.Mounted // of table
}

// mounts is zfs.Mounts for many callers, which must not modify the result.
func (t *turns) mounts() []zfs.Mounted {
	t.mu.Lock()
	defer t.mu.Unlock()
	if table, _ := mounts.Current(); !table.Is(t.table) { // an unreadable table has no mounts
		t.table, t.sorted = table, zfs.MountsIn(table)
	}
	return t.sorted
}

// await waits until a dataset is announced, for waitPause at most.
func (t *turns) await(ctx context.Context, dataset string) error {
	t.mu.Lock()
	if t.waiting == nil {
		t.waiting = map[string]chan struct{}{}
	}
	announced := cmp.Or(t.waiting[dataset], make(chan struct{}))
	t.waiting[dataset] = announced
	t.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-announced:
	case <-time.After(waitPause):
	}
	return ctx.Err()
}

func (t *turns) announce(dataset string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if announced := t.waiting[dataset]; announced != nil {
		close(announced)
		delete(t.waiting, dataset)
	}
}

// listing is a dataset and those below it, as the mount of one above them has read them.
type listing struct {
	datasets []zfs.Dataset
	at       time.Time
}

// handDown offers the members that wait for a dataset their parts of its listing.
func (t *turns) handDown(l listing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.listed, func(_ string, old listing) bool { return time.Since(old.at) > waitTime })
	if t.listed == nil {
		t.listed = map[string]listing{}
	}
	for _, d := range l.datasets[1:] {
		t.listed[d.Name] = l
	}
}

// inherit returns, once, the recent listing of a dataset that was handed down. It returns nil if there is none, or if
// any of its datasets is mounted.
func (t *turns) inherit(dataset string) []zfs.Dataset {
	inside := func(name string) bool { return name == dataset || strings.HasPrefix(name, dataset+"/") }
	mounted := slices.ContainsFunc(t.mounts(), func(m zfs.Mounted) bool { return inside(m.Dataset) })
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.listed[dataset]
	if delete(t.listed, dataset); mounted || time.Since(l.at) > waitTime {
		return nil
	}
	var list []zfs.Dataset
	for _, d := range l.datasets {
		if d.Mounted = false; inside(d.Name) {
			list = append(list, d)
		}
	}
	return list
}
