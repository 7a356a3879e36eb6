package retention

import "time"

// maxClockJump is the largest difference between two sources of time that is accepted at once.
const maxClockJump = 24 * time.Hour

// doubtFor is how long the wall clock must stay more than maxClockJump ahead before it is trusted.
const doubtFor = time.Hour

// calendar provides the time against which snapshot ages are measured. A wrong clock must not make
// snapshots expire, so a forward jump of more than a day, in the wall clock or in a snapshot's
// creation time, is not trusted at once. A backward jump is harmless: more snapshots are kept.
type calendar struct {
	known bool
	at    time.Time     // the last trusted wall-clock time
	when  time.Duration // the monotonic time of that reading
	// doubting is true while the wall clock is far ahead of all other evidence. since is the monotonic
	// time at which that began.
	doubting bool
	since    time.Duration
}

// now returns the time against which to measure ages. newest is the creation time of the newest
// snapshot, or zero if there is none. wall is the wall-clock time, and mono the monotonic time since
// any fixed moment.
func (c *calendar) now(newest, wall time.Time, mono time.Duration) time.Time {
	reference := newest
	if expected := c.at.Add(mono - c.when); c.known && expected.After(reference) {
		reference = expected
	}
	if newest.Sub(wall) > maxClockJump {
		// Either the clock or the snapshot's time is wrong. The earlier one expires fewer snapshots.
		return wall
	}
	if !reference.IsZero() && wall.Sub(reference) > maxClockJump {
		if !c.doubting {
			c.doubting, c.since = true, mono
		}
		if mono-c.since < doubtFor {
			return reference
		}
	}
	c.known, c.at, c.when, c.doubting = true, wall, mono, false
	if newest.After(wall) {
		return newest
	}
	return wall
}
