package zfs

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// How many commands of a Host run at once. A thousand replicas that are looked at
// together, at an agent's start, are not to be a thousand processes; and what waits at
// zfs-fuse, whose eight threads serve everything, uses up its deadline. Commands that
// wait for a transaction group share it, so that the kernel's may be more than it has
// processors.
const (
	fuseAtOnce   = 8
	kernelAtOnce = 32
)

// queue limits how many commands run at once. They start in the order of asking. A nil queue has
// no limit.
// Safe for concurrent use.
type queue struct {
	free chan struct{}

	mu    sync.Mutex
	given time.Time // when the last command started
}

func newQueue(n int) *queue { return &queue{free: make(chan struct{}, n)} }

// take waits for as long as other commands start. It returns ErrHung if none did for patience,
// because then every command that runs hangs.
func (q *queue) take(ctx context.Context, inv invocation, patience time.Duration) (give func(), err error) {
	if q == nil || inv.urgent() || isAlone(ctx) {
		return func() {}, nil
	}
	asked := time.Now()
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		select {
		case q.free <- struct{}{}:
			q.mu.Lock()
			defer q.mu.Unlock()
			q.given = time.Now()
			return func() { <-q.free }, nil
		case <-ctx.Done():
			return nil, inv.refuse(ctx.Err(), "it waited for its turn")
		case <-timer.C:
		}
		left := patience - time.Since(q.last(asked))
		if left <= 0 {
			return nil, inv.refuse(ErrHung, fmt.Sprintf("not run: no command of this host came to an end in %v", patience))
		}
		timer.Reset(left)
	}
}

func (q *queue) last(asked time.Time) time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.given.After(asked) {
		return q.given
	}
	return asked
}

// urgent commands wait for nobody: others wait for what an unmount ends.
func (inv invocation) urgent() bool { return len(inv.args) > 0 && inv.args[0] == "unmount" }
