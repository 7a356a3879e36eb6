package inplace

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"tarn/internal/mounts"
)

const (
	// leavePatience is how long members wait for the next one. For as long after a departure, latecomers go alone.
	leavePatience = 2 * time.Second
	// maxLeaving limits the members that wait on a host, since each occupies one of the helper's calls.
	maxLeaving = 256
)

// departure has the mounts of a tree that are ready to be unmounted.
type departure struct {
	mounts []mounts.Mount
	timer  *time.Timer
	closed bool
	done   chan struct{}
}

// departures has the latest departure of each tree. The zero value is ready for use.
type departures struct {
	mu      sync.Mutex
	byTree  map[string]*departure
	waiting int
}

// join adds a mount to a tree's departure if it can, and returns after that. One of the callers runs unmount, as soon
// as there are size mounts or no further one arrives.
func (ds *departures) join(ctx context.Context, tree string, m mounts.Mount, size int, unmount func([]mounts.Mount)) {
	d := ds.add(tree, m, size)
	if d == nil {
		return
	}
	defer ds.remove(d, m)
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.done:
			return
		case <-d.timer.C:
			if list, open := ds.close(tree, d); open {
				unmount(list)
				close(d.done)
			}
		}
	}
}

func (ds *departures) add(tree string, m mounts.Mount, size int) *departure {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d := cmp.Or(ds.byTree[tree], &departure{timer: time.NewTimer(leavePatience), done: make(chan struct{})})
	if d.closed || ds.waiting >= maxLeaving || slices.Contains(d.mounts, m) {
		return nil
	}
	if ds.byTree == nil {
		ds.byTree = map[string]*departure{}
	}
	ds.byTree[tree], d.mounts = d, append(d.mounts, m)
	if ds.waiting++; len(d.mounts) < size {
		d.timer.Reset(leavePatience)
	} else {
		d.timer.Reset(0)
	}
	return d
}

func (ds *departures) remove(d *departure, m mounts.Mount) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.waiting--
	d.mounts = slices.DeleteFunc(d.mounts, func(other mounts.Mount) bool { return other == m })
}

// close admits no further mounts to a departure. It returns them, and whether the departure was open.
func (ds *departures) close(tree string, d *departure) (list []mounts.Mount, open bool) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d.closed {
		return nil, false
	}
	d.closed = true
	time.AfterFunc(leavePatience, func() {
		ds.mu.Lock()
		defer ds.mu.Unlock()
		delete(ds.byTree, tree)
	})
	return slices.Clone(d.mounts), true
}
