package place

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// turns wakes the tasks that wait for the mount or unmount of another dataset. The zero value is ready for use.
type turns struct {
	mu      sync.Mutex
	waiting map[string]chan struct{} // by dataset
	table   mounts.Table
	sorted  []zfs.Mounted // of table
}

// mounts is zfs.Mounts for many callers, which must not modify the result.
func (t *turns) mounts() []zfs.Mounted {
	t.mu.Lock()
	defer t.mu.Unlock()
	if table, _ := mounts.Current(); !slices.Equal(table, t.table) { // an unreadable table has no mounts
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
