package export

import "sync"

// removal is one mountpoint that waits to be taken away.
type removal struct {
	mountpoint string
	puts       uint64 // into the table, before
	done       chan error
}

// removals wait for a server's lock. The next caller that has it does them all.
type removals struct {
	mu      sync.Mutex
	waiting []*removal
}

func (q *removals) add(mountpoint string) *removal {
	r := &removal{mountpoint: mountpoint, done: make(chan error, 1)}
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
