package cadence

import (
	"slices"
	"time"
)

// Rounds that follow each other closely leave less to send in the pause of a promotion. But small changes cost by their
// number, so a tree's round would still be on its way when the tree stops. A tree therefore rests while its changes are
// small. One member that does not rest makes its whole group due.

// smallChange is the size below which a stream costs about as much as an empty one.
const smallChange = 1 << 20

// mayRest reports whether one of the entries may rest. Their rounds have to be exact, since the next one may be far off.
func (c *Cadence) mayRest(due []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(due, func(e *entry) bool { return e.MaxRest > 0 })
}

// awaitFellows leaves the first round to the last member that learns of the promotion. Otherwise each would cause one.
// The caller holds Cadence.mu.
func (c *Cadence) awaitFellows(e *entry) {
	for _, other := range c.all {
		if other.Group == e.Group && other.MaxRest == 0 {
			e.due, e.restsUntil = time.Now().Add(e.Every), time.Now().Add(e.MaxRest)
			return
		}
	}
}

// beginRest follows the measurement of a round. The caller holds Cadence.mu.
func (e *entry) beginRest(now time.Time) {
	if e.restsUntil = now; e.seen.Dirty < smallChange {
		e.restsUntil = now.Add(e.MaxRest)
	}
}

// postponeResting lets the resting entries skip the round that their interval asks for. The caller holds Cadence.mu.
func (c *Cadence) postponeResting(now time.Time) {
	for _, e := range c.all {
		rests, isOrdered := now.Before(e.restsUntil) && e.seen.Dirty < smallChange, e.due.IsZero()
		if rests && !isOrdered {
			e.due = now.Truncate(e.Every).Add(e.Every)
		}
	}
}
