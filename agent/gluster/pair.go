package gluster

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"
)

// An outdated brick counts for no quorum. It lacks files, and after a write to it each of two bricks could lack something, so
// that no heal has a source. So before a head goes on with two bricks, both their hosts record the third as outdated. They
// refuse if one of the two is.

const (
	// askAgain is the time between two requests that are refused.
	askAgain = 2 * time.Second
	// startTogether is how long a host without heads waits for the third brick, which may be starting as well.
	startTogether = 2 * time.Second
)

// pair is the result of asking two bricks. It holds while the connections of the requests last.
type pair struct {
	agrees bool
	// differs says why they are no quorum. With neither field set, their answers are awaited.
	differs error
}

// absent returns the third slot if has is true for exactly two, which must then agree; otherwise -1. With a filling brick
// there is no other pair, since admits allows it only beside all complete ones.
func (r *replica) absent(has func(slot int) bool) int {
	counts := func(slot int) bool {
		return has(slot) && (r.state(slot) == complete || r.state(slot) == leaving && !r.want.GetMirror().GetSlots()[slot].GetPartial())
	}
	for i := range slots {
		if r.quorum() > 1 && !has(i) && r.state(i) != filling && counts((i+1)%slots) && counts((i+2)%slots) {
			return i
		}
	}
	return -1
}

func (r *replica) pairOf(has func(slot int) bool) pair {
	if i := r.absent(has); i >= 0 {
		return r.pairs[i]
	}
	return pair{agrees: true}
}

// agree reports whether the bricks for which has is true may be used together.
func (r *replica) agree(has func(slot int) bool) bool { return r.pairOf(has).agrees }

// watchPair asks the two bricks beside a slot whenever the host or a head has only those, until ctx ends.
func (r *replica) watchPair(ctx context.Context, absent int) {
	lacks := func(c *client) bool { return r.absent(r.expected(c)) == absent }
	needed := func() bool {
		return r.shouldServe() && r.absent(r.reached) == absent || slices.ContainsFunc(r.heads(), lacks)
	}
	for r.await(ctx, needed) {
		same, cancel := r.while(ctx, needed)
		r.awaitFor(same, startTogether, func() bool { return len(r.heads()) > 0 })
		// The arrival of the third brick starts a head, which may end the wait above before same has ended.
		for same.Err() == nil && r.holds(needed) {
			if err := r.holdPair(same, absent); err != nil && same.Err() == nil {
				r.update(func() { r.pairs[absent] = pair{differs: err} })
				pause(same, askAgain)
			}
		}
		cancel()
		r.update(func() { r.pairs[absent] = pair{} })
	}
}

// holdPair has both bricks record the third as outdated, and returns when one of their connections ends. The local brick is
// asked last, so that a host that is cut off records nothing.
func (r *replica) holdPair(ctx context.Context, absent int) error {
	var reading sync.WaitGroup
	defer reading.Wait()
	held, lost := context.WithCancel(ctx)
	defer lost()
	both := []int{(absent + 1) % slots, (absent + 2) % slots}
	if r.holds(func() bool { return r.slot == both[0] }) {
		slices.Reverse(both)
	}
	for _, slot := range both {
		conn, err := r.ask(held, slot, goOnWithout, absent)
		if err != nil {
			return err
		}
		defer conn.Close()
		reading.Go(func() { _, _ = io.Copy(io.Discard, conn); lost() })
	}
	r.update(func() { r.pairs[absent] = pair{agrees: true} })
	<-held.Done()
	r.update(func() { r.pairs[absent] = pair{} })
	return nil
}

// followPair returns when a head has only two bricks that differ. It must not wait with them, since it may hold locks.
func (r *replica) followPair(c *client) (differs error) {
	r.await(c.ctx, func() bool { differs = r.pairOf(r.expected(c)).differs; return differs != nil })
	return differs
}
