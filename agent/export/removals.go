package export

import "sync"

// removal is a pending request to remove or suspend the export of one mountpoint.
type removal struct {
	mountpoint string
	suspend    bool
	puts       uint64 // table.puts at the time of the removal; see table.removeSince
	done       chan error
}

// removals is a queue of removals that wait for an exporter's mutex. The next caller that acquires the
// mutex performs all of them.
type removals struct {
	mu      sync.Mutex
	waiting []*removal
}

func (q *removals) add(mountpoint string, suspend bool) *removal {
	r := &removal{mountpoint: mountpoint, suspend: suspend, done: make(chan error, 1)}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, r)
	return r
}

func (q *removals) take() (batch []*removal, mountpoints []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch, q.waiting = q.waiting, nil
	for _, r := range batch {
		mountpoints = append(mountpoints, r.mountpoint)
	}
	return batch, mountpoints
}
