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

// restsAfter returns how long each group may rest after the snapshots of batch. One with a large change may not.
func (c *Cadence) restsAfter(batch []pending) map[string]time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	rests := map[string]time.Duration{}
	for _, p := range batch {
		rests[p.e.Group] = max(rests[p.e.Group], leastRest) + restPerSnapshot
	}
	for _, p := range batch {
		if p.e.seen.Dirty >= smallChange {
			delete(rests, p.e.Group)
		}
	}
	return rests
}

func (c *Cadence) beginRests(due []*entry, rests map[string]time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, e := range due {
		e.restsUntil = now.Add(min(e.MaxRest, rests[e.Group]))
	}
}

// rests reports whether the entry skips its rounds. A large change ends that, for its whole group.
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
