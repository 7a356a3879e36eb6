package cadence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/stream"
	"tarn/zfs"
)

// pending is one snapshot of a batch.
type pending struct {
	e    *entry
	name string
	// failing means that the last snapshot of its dataset has failed.
	failing bool
	// instant is the group whose round its name tells, or "".
	instant string
	shape   uint32
}

// pending returns a snapshot of the entry. The caller holds Cadence.mu.
func (e *entry) pending(name string) pending {
	p := pending{e: e, name: name, failing: e.seen.Err != nil}
	if e.OneInstant && naming.IsReplication(name) {
		p.instant, p.shape = e.Group, e.shape
	}
	return p
}

func (p pending) fullName() string { return p.e.Dataset + "@" + p.name }

// take creates the snapshots of a batch in one atomic call. If that fails, it creates them one by one,
// so that one bad dataset cannot block the others. Those of a set stay together.
func (c *Cadence) take(ctx context.Context, batch []pending) error {
	apart := func(p pending) bool { return p.failing && !p.inSet() }
	if sound := slices.DeleteFunc(slices.Clone(batch), apart); len(sound) > 0 && len(sound) < len(batch) { // these stay of one instant
		return errors.Join(c.take(ctx, sound), c.take(ctx, slices.DeleteFunc(batch, func(p pending) bool { return !apart(p) })))
	}
	names := make([]string, len(batch))
	for i, p := range batch {
		names[i] = p.fullName()
	}
	begun := time.Now()
	err := c.cfg.Engine.Snapshot(ctx, names...)
	others := slices.DeleteFunc(slices.Clone(batch), pending.inSet)
	switch {
	case errors.Is(err, zfs.ErrUnsupported) && len(batch) > 1: // zfs-fuse takes one snapshot at a time, and can do no better
		defer c.noteCall(batch, batch)
	case err == nil:
		c.noteCall(batch, batch)
		return c.settle(ctx, batch, begun, nil)
	case len(batch) == 1 || len(others) == 0:
		return errors.Join(err, c.settle(ctx, batch, begun, err))
	case len(others) < len(batch):
		return errors.Join(c.take(ctx, slices.DeleteFunc(batch, func(p pending) bool { return !p.inSet() })), c.takeEach(ctx, others))
	}
	return c.takeEach(ctx, batch)
}

// snapshotsAtOnce is the number of concurrent calls in takeEach.
const snapshotsAtOnce = 4

// takeEach creates each snapshot in a separate call, and then reads back the successful ones together.
// They all count as taken at the time before the first call.
func (c *Cadence) takeEach(ctx context.Context, batch []pending) error {
	begun, failed := time.Now(), make([]error, len(batch))
	var g errgroup.Group
	g.SetLimit(snapshotsAtOnce)
	for i, p := range batch {
		g.Go(func() error {
			failed[i] = c.cfg.Engine.Snapshot(ctx, p.fullName())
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
		c.noteCall(taken, nil)
		errs = append(errs, c.settle(ctx, taken, begun, nil))
	}
	return errors.Join(errs...)
}

// settle reads back the snapshots of a batch and records the result in their entries. The live data
// equaled each new head at some time after begun.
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
		p.e.recordResult(failed, begun)
		if failed != nil || listed != nil || p.e.seen.Head.Name != p.name {
			p.e.hurry(begun)
			continue
		}
		p.e.froze, p.e.previous = p.e.seen.Dirty, heads[i]
		p.e.seen.AsOf, p.e.seen.Dirty, p.e.seen.Idle, p.e.seen.Resynced = begun, 0, false, p.e.serving
		p.e.seen.Taken, p.e.renewed = p.e.seen.Taken+1, p.e.renewing
		if _, more := p.e.nextSnapshot(true); more {
			p.e.due = time.Time{}
			c.poke()
		}
	}
	return listed
}

// readBack adds the new snapshots to their catalogs. It looks them up by name, whose cost does not
// depend on the number of snapshots. After a failure, or if a snapshot is already gone, it lists the
// dataset's versions instead.
func (c *Cadence) readBack(ctx context.Context, batch []pending, entries []*entry, failed error) error {
	if failed != nil {
		return c.list(ctx, entries)
	}
	names := make([]string, len(batch))
	for i, p := range batch {
		names[i] = p.fullName()
	}
	asked := inventory.Now()
	found, err := c.cfg.Engine.Named(ctx, append(names, formerHeads(batch)...)...)
	if err != nil {
		markUnchecked(batch)
		return fmt.Errorf("read back snapshots: %w", err)
	}
	if slices.ContainsFunc(found[len(batch):], func(v zfs.Version) bool { return v.GUID == 0 }) {
		markUnchecked(batch)
		return errors.Join(c.recheckCursors(ctx, entries), c.list(ctx, entries))
	}
	var gone []*entry
	for i, v := range found[:len(batch)] {
		if v.GUID == 0 {
			gone = append(gone, entries[i])
			continue
		}
		c.addHead(entries[i], asked, v)
	}
	return c.list(ctx, gone)
}

// addHead records a new snapshot in the entry's catalog and as its head.
func (c *Cadence) addHead(e *entry, asked inventory.Moment, v zfs.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.Catalog.Add(asked, v) {
		e.seen.Head, e.seen.AsOf, e.proven = v, time.Time{}, false
	}
}

// recordResult records the outcome of an attempt to take a snapshot. The caller holds Cadence.mu.
func (e *entry) recordResult(err error, at time.Time) {
	switch {
	case err == nil:
		e.seen.Failing = time.Time{}
	case e.seen.Err == nil:
		e.seen.Failing = at
	}
	e.seen.Err = err
}

// hurryAfter is the retry delay for a failed snapshot that a resync is waiting for.
const hurryAfter = 5 * time.Second

// hurry schedules an early retry of a failed snapshot if a resync is waiting for it. The caller holds
// Cadence.mu.
func (e *entry) hurry(begun time.Time) {
	if again := begun.Add(hurryAfter); !maps.Equal(e.serving, e.seen.Resynced) && again.Before(e.due) {
		e.due = again
	}
}

// publish puts the heads of the due entries on the board, with the times up to which they are current.
func (c *Cadence) publish(due []*entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var heads []stream.Head
	for _, e := range due {
		if c.all[e.Replica] != e || len(e.Peers) == 0 {
			continue
		}
		if e.seen.Head.GUID == 0 { // its dataset may be gone, and its former head is still on the board
			c.cfg.Board.SetApart(e.Replica)
			continue
		}
		heads = append(heads, stream.Head{
			Share: e.Share, Replica: e.Replica, Epoch: e.Epoch, GUID: e.seen.Head.GUID, Created: e.seen.Head.Creation,
			AsOf: e.seen.AsOf, Dirty: e.seen.Dirty, Peers: e.Peers, Froze: e.froze, Previous: e.previous,
			Resynced: e.seen.Resynced, Apart: e.Group != "" && !e.proven,
		})
	}
	c.cfg.Board.Publish(heads...)
}
