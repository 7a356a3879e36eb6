package cadence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/catalog"
	"tarn/agent/stream"
	"tarn/zfs"
)

// pending is one snapshot of a batch.
type pending struct {
	e    *entry
	name string
}

func (p pending) full() string { return p.e.Dataset + "@" + p.name }

// take makes the snapshots of a batch: all at one instant, or, if that fails,
// one by one, so that one bad dataset cannot stop the others.
func (c *Cadence) take(ctx context.Context, batch []pending) error {
	names := make([]string, len(batch))
	for i, p := range batch {
		names[i] = p.full()
	}
	begun := time.Now()
	err := c.cfg.Engine.Snapshot(ctx, names...)
	if err == nil || len(batch) == 1 {
		return errors.Join(err, c.settle(ctx, batch, begun, err))
	}
	return c.takeEach(ctx, batch)
}

// snapshotsAtOnce is for engines that take one snapshot a call.
const snapshotsAtOnce = 4

// takeEach makes the snapshots one by one and reads back those that went well
// together, as of the instant before the first.
func (c *Cadence) takeEach(ctx context.Context, batch []pending) error {
	begun, failed := time.Now(), make([]error, len(batch))
	var g errgroup.Group
	g.SetLimit(snapshotsAtOnce)
	for i, p := range batch {
		g.Go(func() error {
			failed[i] = c.cfg.Engine.Snapshot(ctx, p.full())
			return nil
		})
	}
	_ = g.Wait()
	var taken []pending
	var errs []error
	for i, err := range failed {
		if err == nil {
			taken = append(taken, batch[i])
		} else {
			errs = append(errs, err, c.settle(ctx, batch[i:i+1], begun, err))
		}
	}
	if len(taken) > 0 {
		errs = append(errs, c.settle(ctx, taken, begun, nil))
	}
	return errors.Join(errs...)
}

// settle reads back what a call took. The live data were equal to the new head at
// some instant after begun.
func (c *Cadence) settle(ctx context.Context, batch []pending, begun time.Time, failed error) error {
	entries, heads := make([]*entry, len(batch)), make([]zfs.GUID, len(batch))
	c.mu.Lock()
	for i, p := range batch {
		entries[i], heads[i] = p.e, p.e.seen.Head.GUID
	}
	c.mu.Unlock()
	listed := c.readBack(ctx, batch, entries, failed)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range batch {
		defer p.e.Notify()
		p.e.note(failed, begun)
		if failed != nil || listed != nil || p.e.seen.Head.Name != p.name {
			p.e.hurry(begun)
			continue
		}
		p.e.froze, p.e.previous = p.e.seen.Dirty, heads[i]
		p.e.seen.AsOf, p.e.seen.Dirty, p.e.seen.Idle, p.e.seen.Resynced = begun, 0, false, p.e.serving
		p.e.seen.Taken, p.e.renewed = p.e.seen.Taken+1, p.e.renewing
		if _, more := p.e.wants(true); more {
			p.e.due = time.Time{}
			c.poke()
		}
	}
	return listed
}

// readBack learns what a call took: each snapshot by its name, which is cheap however
// many there are. What failed, or is not there any more, is listed.
func (c *Cadence) readBack(ctx context.Context, batch []pending, entries []*entry, failed error) error {
	if failed != nil {
		return c.list(ctx, entries)
	}
	names := make([]string, len(batch))
	for i, p := range batch {
		names[i] = p.full()
	}
	asked := catalog.Now()
	found, err := c.cfg.Engine.Named(ctx, names...)
	if err != nil {
		return fmt.Errorf("read back snapshots: %w", err)
	}
	var gone []*entry
	for i, v := range found {
		if v.GUID == 0 {
			gone = append(gone, entries[i])
			continue
		}
		c.gain(entries[i], asked, v)
	}
	return c.list(ctx, gone)
}

// gain adds a snapshot that was taken to what is known.
func (c *Cadence) gain(e *entry, asked catalog.Moment, v zfs.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.Catalog.Add(asked, v)
	e.seen.Head, e.seen.AsOf = v, time.Time{}
}

// note remembers how taking a snapshot went. The caller has the lock.
func (e *entry) note(err error, at time.Time) {
	switch {
	case err == nil:
		e.seen.Failing = time.Time{}
	case e.seen.Err == nil:
		e.seen.Failing = at
	}
	e.seen.Err = err
}

// hurryAfter is when a snapshot that somebody waits for is tried again.
const hurryAfter = 5 * time.Second

// hurry makes a replica due early whose snapshot failed while somebody waits for it. The
// caller has the lock.
func (e *entry) hurry(begun time.Time) {
	if again := begun.Add(hurryAfter); !maps.Equal(e.serving, e.seen.Resynced) && again.Before(e.due) {
		e.due = again
	}
}

// publish tells followers about heads and how current they are.
func (c *Cadence) publish(due []*entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var heads []stream.Head
	for _, e := range due {
		if c.all[e.Replica] != e || e.seen.Head.GUID == 0 || len(e.Peers) == 0 {
			continue
		}
		heads = append(heads, stream.Head{
			Share: e.Share, Replica: e.Replica, Epoch: e.Epoch, GUID: e.seen.Head.GUID, Created: e.seen.Head.Creation,
			AsOf: e.seen.AsOf, Dirty: e.seen.Dirty, Peers: e.Peers, Froze: e.froze, Previous: e.previous,
			Resynced: e.seen.Resynced,
		})
	}
	c.cfg.Board.Publish(heads...)
}
