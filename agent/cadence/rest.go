package cadence

import (
	"slices"
	"time"
)

// Rounds that follow each other closely leave less to send in the pause of a promotion. But small changes cost by their
// number, so a tree's round would still be on its way when the tree stops. A tree therefore rests after such a round.

const (
	// smallChange is the size below which a stream costs about as much as an empty one.
	smallChange = 4 << 20
	// A rest lasts leastRest, and restPerSnapshot more for each snapshot of the round.
	leastRest       = 2 * time.Second
	restPerSnapshot = 300 * time.Millisecond
)

// mayRest reports whether one of the entries may rest. Their rounds have to be exact, since the next one may be far off.
func (c *Cadence) mayRest(due []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(due, func(e *entry) bool { return e.MaxRest > 0 })
}

// beginRests ends a round. A member with a large change does not rest, and makes its group due with it.
func (c *Cadence) beginRests(due []*entry, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range due {
		taken := c.lastCall[e.Group]
		wasLarge := taken[e] != "" && e.froze >= smallChange
		if e.restsUntil = (time.Time{}); len(taken) > 0 && !wasLarge {
			e.restsUntil = now.Add(min(e.MaxRest, leastRest+time.Duration(len(taken))*restPerSnapshot))
		}
	}
}

func (e *entry) rests(now time.Time) bool {
	return now.Before(e.restsUntil) && e.seen.Dirty < smallChange
}

// postponeResting lets the resting entries skip the round that their interval asks for. The caller holds Cadence.mu.
func (c *Cadence) postponeResting(now time.Time) {
	for _, e := range c.all {
		if isOrdered := e.due.IsZero(); e.rests(now) && !isOrdered {
			e.due = now.Truncate(e.Every).Add(e.Every)
		}
	}
}
