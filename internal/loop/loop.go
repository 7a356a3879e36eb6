// Package loop has the waits and wake-ups of background loops. Each wait ends with its context.
package loop

import (
	"context"
	"iter"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. If ctx ends first, it returns the context's error.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Ticks yields after each interval, until ctx ends. Like a time.Ticker, it drops the ticks that a slow loop misses.
func Ticks(ctx context.Context, every time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		for ticker, more := time.Tick(every), true; more; {
			select {
			case <-ctx.Done():
				return
			case now := <-ticker:
				more = yield(now)
			}
		}
	}
}

// LongestBackoff is the longest pause of Backoff.
const LongestBackoff = 5 * time.Second

// Backoff sleeps before a retry: 100 ms, doubled for each earlier failure. Half of the pause is random, so that many
// hosts do not retry together.
func Backoff(ctx context.Context, earlier int) error {
	d := min(100*time.Millisecond<<min(earlier, 6), LongestBackoff)
	return Sleep(ctx, d/2+rand.N(d/2+1))
}

// Wake wakes the loop that receives from a channel with a buffer of one. It never blocks, so repeated calls coalesce.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Turn is a mutex that may be held across a slow call. Unlike with sync.Mutex, the virtual time of testing/synctest passes
// while a goroutine waits for it.
type Turn chan struct{}

// NewTurn returns a Turn that is free.
func NewTurn() Turn { return make(Turn, 1) }

// Lock waits for the turn.
func (t Turn) Lock() { t <- struct{}{} }

// Unlock ends the turn.
func (t Turn) Unlock() { <-t }
