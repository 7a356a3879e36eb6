package zfs

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Limits on the concurrent commands of a Host. Without them, an agent that checks a thousand replicas
// at startup would start a thousand processes. zfs-fuse serves all commands with eight threads, and a
// command that waits inside it uses up its timeout. The limit for the kernel module may exceed the
// number of CPUs, because commands that wait for a transaction group share it.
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

// take waits for a free slot and returns the function that releases it. It keeps waiting as long as
// other commands start. If none has started for patience, all running commands must be hung, and take
// returns ErrHung.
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

// urgent reports whether a command bypasses the queue. Unmounts do, because other commands may be
// waiting for them.
func (inv invocation) urgent() bool { return len(inv.args) > 0 && inv.args[0] == "unmount" }
