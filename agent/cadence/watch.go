package cadence

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// lookEvery is how old the count of the bytes written to a share may be that has copies:
// what is in no snapshot yet is what they lack.
const lookEvery = 5 * time.Second

// lookShare bounds what looking costs where a listing takes long: one part in so many of
// the time.
const lookShare = 20

// watch counts the bytes written to shares whose next snapshot is not due yet.
func (c *Cadence) watch(ctx context.Context) error {
	c.batch.Lock()
	defer c.batch.Unlock()
	begun := time.Now()
	if c.untilLook(begun) > 0 {
		return nil
	}
	there, err := c.watchedDatasets(ctx)
	if err != nil {
		there, err = nil, fmt.Errorf("count bytes written: %w", err)
	}
	c.count(there, begun)
	return err
}

func (c *Cadence) watchedDatasets(ctx context.Context) (map[string]*zfs.Dataset, error) {
	if !c.cfg.CheapCalls {
		list, err := c.cfg.Engine.Datasets(ctx, c.cfg.Root)
		return byName(list), err
	}
	c.mu.Lock()
	watched := slices.DeleteFunc(slices.Collect(maps.Values(c.all)), func(e *entry) bool { return !e.watched() })
	c.mu.Unlock()
	return c.each(ctx, watched)
}

// untilLook is how long nobody has to look, an hour where there is nobody to look at.
func (c *Cadence) untilLook(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.all {
		if e.watched() {
			return max(0, c.restUntil.Sub(now))
		}
	}
	return time.Hour
}

// count takes in what a listing that was begun at a moment says of the bytes written.
func (c *Cadence) count(there map[string]*zfs.Dataset, begun time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	below := naming.Children(there, c.cfg.Root)
	now := time.Now()
	c.restUntil = now.Add(max(lookEvery, lookShare*now.Sub(begun)))
	for _, e := range c.all {
		if there[e.Dataset] != nil && e.seen.Below != below[e.Dataset] {
			e.seen.Below = below[e.Dataset]
			defer e.Notify()
		}
		if d := there[e.Dataset]; d != nil && e.watched() {
			e.seen.Dirty, e.seen.Used, e.seen.SnapshotsUsed, e.seen.Idle = d.Written, d.Used, d.SnapshotsUsed, d.Written == 0
		}
	}
}

// watched reports a replica with copies whose snapshots are further apart than the looks.
func (e *entry) watched() bool {
	return len(e.Peers) > 0 && e.Every > lookEvery && e.seen.Head.GUID != 0
}
