package cadence

import (
	"context"
	"maps"
	"slices"
	"time"

	"tarn/agent/inventory"
)

// pollEvery is the interval at which the bytes written to a share with secondaries are measured. Data
// that is in no snapshot yet counts as their lag.
const pollEvery = 5 * time.Second

// pollShare limits polling to 1/pollShare of the time when listings are slow.
const pollShare = 20

// watch measures the bytes written to shares between their snapshots, if a poll is due.
func (c *Cadence) watch(ctx context.Context) error {
	c.batch.Lock()
	defer c.batch.Unlock()
	begun := time.Now()
	if c.untilPoll(begun) > 0 {
		return nil
	}
	c.mu.Lock()
	watched := slices.DeleteFunc(slices.Collect(maps.Values(c.all)), func(e *entry) bool { return !e.watched() })
	c.mu.Unlock()
	there, err := c.datasets(ctx, watched)
	c.recordWritten(there, begun)
	return err
}

// untilPoll returns the time until the next poll, or an hour if no replica needs polling.
func (c *Cadence) untilPoll(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.all {
		if e.watched() {
			return max(0, c.restUntil.Sub(now))
		}
	}
	return time.Hour
}

// recordWritten updates the entries from a listing of datasets that started at begun, and schedules
// the next poll.
func (c *Cadence) recordWritten(there *inventory.View, begun time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.restUntil = now.Add(max(pollEvery, pollShare*now.Sub(begun)))
	for _, e := range c.all {
		if there.Replica(e.Replica, e.Dataset) != nil && e.seen.Below != there.Child(e.Dataset) {
			e.seen.Below = there.Child(e.Dataset)
			defer e.Notify()
		}
		if d := there.Replica(e.Replica, e.Dataset); d != nil && e.watched() {
			e.seen.Dirty, e.seen.Used, e.seen.SnapshotsUsed, e.seen.Idle = d.Written, d.Used, d.SnapshotsUsed, d.Written == 0
		}
	}
}

// watched reports whether a replica needs polling: it has secondaries and a head, and its snapshot
// interval is longer than pollEvery.
func (e *entry) watched() bool {
	return len(e.Peers) > 0 && e.Every > pollEvery && e.seen.Head.GUID != 0
}
