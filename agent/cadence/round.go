package cadence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// Separate listings are cheaper than one of the pool for up to 1/listShare of the replicas. For snapshots they are
// also cheaper for less than fewEntries, because the pool may have many copies with long histories.
const listShare, fewEntries = 20, 8

// tick runs one round: it inspects the datasets that are due, snapshots the changed ones in one call,
// and publishes the heads.
func (c *Cadence) tick(ctx context.Context) error {
	c.batch.Lock()
	defer c.batch.Unlock()
	return c.round(ctx)
}

// round is tick for a caller that holds c.batch.
func (c *Cadence) round(ctx context.Context) error {
	due := c.dueEntries(time.Now())
	if len(due) == 0 {
		return nil
	}
	begun := time.Now()
	flushed := c.flush(ctx, due)
	exact, err := c.syncPool(ctx, c.resyncing(due))
	if err != nil {
		return err
	}
	// List the datasets before their snapshots. If another tool takes a snapshot in between, it
	// becomes the head, and the live data equaled it at a time after begun, never before.
	there, err := c.datasets(ctx, due)
	if err != nil {
		return err
	}
	unsure := c.needListing(due, there, begun)
	if err := c.list(ctx, c.present(unsure, there)); err != nil {
		return err
	}
	c.recordChangeTimes(unsure, there, begun)
	unchecked := c.recheckCursors(ctx, due)
	batch := wholeSet(c.withSoundCursors(ctx, c.selectSnapshots(due, there, begun, exact, flushed)), due)
	err = c.takeRound(ctx, batch)
	if exact && flushed {
		c.proveIdle(due, there)
	}
	err = errors.Join(err, c.proveInstants(ctx, due))
	c.publish(due)
	return errors.Join(unchecked, err)
}

// flush calls Config.Flush if a volume is due, and reports whether no write to one is left in a buffer.
func (c *Cadence) flush(ctx context.Context, due []*entry) bool {
	if c.cfg.Flush == nil || !slices.ContainsFunc(due, func(e *entry) bool { return e.Volume }) {
		return true
	}
	err := c.cfg.Flush(ctx)
	if err != nil && ctx.Err() == nil {
		c.cfg.Logger.Warn("the snapshots of volumes may lack buffered writes", "pool", c.cfg.Inventory.Name(), "err", err)
	}
	return err == nil
}

// syncPool syncs the pool and reports whether the next listing is exact, meaning that zero bytes
// written proves that a dataset was unchanged when the round began. If the last round found every
// dataset changed, it skips the sync so as not to slow down writers, unless needed is true.
func (c *Cadence) syncPool(ctx context.Context, needed bool) (exact bool, err error) {
	if c.cfg.Sync == nil {
		return true, nil
	}
	if !c.quiet && !needed {
		return false, nil
	}
	if err := c.cfg.Sync(ctx); err != nil {
		return false, fmt.Errorf("sync pool: %w", err)
	}
	return true, nil
}

// resyncing reports whether a resync is waiting for a snapshot of one of the entries.
func (c *Cadence) resyncing(due []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(due, func(e *entry) bool { return !maps.Equal(e.serving, e.seen.Resynced) })
}

// datasets returns a fresh view with the datasets of the entries.
func (c *Cadence) datasets(ctx context.Context, entries []*entry) (there *inventory.View, err error) {
	singly := c.cheaperSingly(entries)
	if !singly {
		there, err = c.cfg.Inventory.Datasets(ctx, inventory.Fresh, namesOf(entries)...)
	}
	if singly || err != nil && !errors.Is(err, zfs.ErrHung) { // another dataset may be the cause
		there, err = c.cfg.Inventory.Only(ctx, namesOf(entries)...)
	}
	if err != nil {
		return nil, fmt.Errorf("list datasets: %w", err)
	}
	return there, nil
}

// cheaperSingly reports whether listing only the entries costs less than listing all replicas of the pool.
func (c *Cadence) cheaperSingly(entries []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.CheapCalls || len(entries) <= len(c.all)/listShare
}

func namesOf(entries []*entry) (names []string) {
	for _, e := range entries {
		names = append(names, e.Dataset)
	}
	return names
}

// needListing returns the entries whose snapshots must be listed again before the round decides: a
// wanted snapshot is not in the catalog, the cached list is too old, or the head may have changed.
func (c *Cadence) needListing(due []*entry, there *inventory.View, now time.Time) []*entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	versions := 0
	for _, e := range due {
		versions += len(e.Catalog.Versions())
	}
	return slices.DeleteFunc(slices.Clone(due), func(e *entry) bool {
		d := there.Replica(e.Replica, e.Dataset)
		_, wanted := e.missing()
		switch {
		case d == nil || wanted || !e.listedAt.Truncate(relist).Equal(now.Truncate(relist)):
			return false
		case !e.changed.IsZero() && e.changed.Equal(d.SnapshotsChanged):
			return true
		case d.Newest == "": // zfs-fuse does not report the newest snapshot
			return d.Written > 0 && e.snapshotted() && versions > fewVersions && !slices.ContainsFunc(e.Catalog.Versions(), naming.ToolRuns)
		}
		unchanged := d.SnapshotsChanged.IsZero() && naming.IsReplication(d.Newest)
		return d.Newest == e.seen.Head.Name && (d.Written > 0 && e.snapshotted() || unchanged)
	})
}

// fewVersions is the largest number of snapshots that are listed in every round just to detect those
// of another tool.
const fewVersions = 100

// changeResolution is how old SnapshotsChanged must be for any later change to get a different value.
// The property has a resolution of whole seconds.
const changeResolution = 2 * time.Second

// recordChangeTimes stores, for the entries that were just listed, the SnapshotsChanged that their
// datasets had at begun. While that value stays the same, no new listing is needed.
func (c *Cadence) recordChangeTimes(listed []*entry, there *inventory.View, begun time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range listed {
		e.changed = time.Time{}
		if d := there.Replica(e.Replica, e.Dataset); d != nil && begun.Sub(d.SnapshotsChanged) >= changeResolution {
			e.changed = d.SnapshotsChanged
		}
	}
}

// present returns the entries whose datasets are there. The others have no versions, although another
// dataset may have their name.
func (c *Cadence) present(entries []*entry, there *inventory.View) (found []*entry) {
	for _, e := range entries {
		if there.Replica(e.Replica, e.Dataset) == nil {
			c.recordVersions(e, inventory.Now(), nil)
		} else {
			found = append(found, e)
		}
	}
	return found
}

// list lists the versions of the entries, and updates their catalogs and heads.
func (c *Cadence) list(ctx context.Context, entries []*entry) error {
	if asked := inventory.Now(); len(entries) < fewEntries || c.cheaperSingly(entries) {
		for _, e := range entries {
			v, err := c.cfg.Engine.Versions(ctx, e.Dataset)
			if err != nil && !errors.Is(err, zfs.ErrNotExist) {
				return fmt.Errorf("list snapshots: %w", err)
			}
			c.recordVersions(e, asked, v)
		}
		return nil
	}
	all, err := c.cfg.Inventory.Versions(ctx, inventory.Fresh, namesOf(entries)...)
	if err != nil {
		return fmt.Errorf("list snapshots of pool: %w", err)
	}
	for _, e := range entries {
		c.recordVersions(e, all.Asked, all.Of[e.Dataset])
	}
	return nil
}

func (c *Cadence) recordVersions(e *entry, asked inventory.Moment, versions zfs.History) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !e.Catalog.Put(asked, versions) {
		return // its worker learns of the rename in the next round
	}
	e.listedAt = time.Now()
	for _, v := range versions {
		if epoch, seq := naming.Position(v.Name, e.Share); epoch == e.Epoch && naming.Round(v.Name, e.Share) == 0 {
			e.seq = max(e.seq, seq)
		}
	}
	if head := versions.Newest(); head.GUID != e.seen.Head.GUID {
		e.seen.Head, e.seen.AsOf, e.proven = head, time.Time{}, false
	}
}

// selectSnapshots updates the due entries from the listing of datasets, and returns the snapshots to
// take. Unless the pool was synced, and a volume flushed, a dataset that seems unchanged may have had a recent write, so
// its AsOf does not advance.
func (c *Cadence) selectSnapshots(due []*entry, there *inventory.View, begun time.Time, synced, flushed bool) []pending {
	c.mu.Lock()
	defer c.mu.Unlock()
	var batch []pending
	renewed := renewedForTheirGroups(due, there)
	c.quiet = false
	for _, e := range due {
		d := there.Replica(e.Replica, e.Dataset)
		if d == nil || e.InPlace && e.seen.Mounted && !d.Mounted { // it is, or may be about to be, renamed or destroyed outside tarn
			e.seen.Mounted, e.seen.Listed = false, begun
			defer e.Notify()
			continue
		}
		if !d.Mounted && !d.Volume {
			defer e.Notify() // the lease has ended, or another process unmounted it
		}
		e.seen.Dirty, e.seen.Used, e.seen.Mounted, e.seen.Listed = d.Written, d.Used, d.Mounted, begun
		e.seen.SnapshotsUsed = d.SnapshotsUsed
		if e.seen.Below != there.Child(e.Dataset) {
			e.seen.Below = there.Child(e.Dataset)
			defer e.Notify()
		}
		clean, exact := d.Written == 0 && e.seen.Head.GUID != 0, synced && (flushed || !d.Volume)
		c.quiet = c.quiet || clean
		if clean && exact && !e.seen.Idle {
			defer e.Notify()
		}
		e.seen.Idle = clean && (exact || e.seen.Idle)
		if clean && exact {
			e.seen.AsOf, e.seen.Resynced = begun, e.serving
		}
		if name, ok := e.nextSnapshot(clean && !renewed[e]); ok {
			batch, e.renewing = append(batch, e.pending(name)), e.Renewals
		} else if e.seen.Err != nil {
			e.recordResult(nil, begun) // the snapshot that failed is no longer needed
			defer e.Notify()
		}
	}
	return batch
}

// nextSnapshot returns the name of the snapshot to take now, if any. A missing user's snapshot comes
// first, because it also serves for replication.
func (e *entry) nextSnapshot(clean bool) (string, bool) {
	if name, ok := e.missing(); ok {
		return name, true
	}
	if clean && e.Renewals == e.renewed && e.canBeHead(e.seen.Head.Name) || !e.snapshotted() {
		return "", false
	}
	e.seq++
	return naming.Replication(e.Share, e.Epoch, e.seq, time.Now()), true
}

// snapshotted reports whether changes get replication snapshots.
func (e *entry) snapshotted() bool { return len(e.Peers) > 0 || e.History }

// canBeHead reports whether the named snapshot can represent the live data, so that an unchanged
// dataset needs no new one. Another tool may destroy its snapshots at any time, and a user's snapshot
// may be deleted while the history needs that state. The snapshot left by an abandoned revert does not
// qualify either: while it is the head, no secondary counts as ready.
func (e *entry) canBeHead(name string) bool {
	return naming.IsReplication(name) || strings.HasPrefix(name, naming.UserPrefix) && !e.History && !e.OneInstant
}

// missing returns the name of a wanted user's snapshot that does not exist yet, and can be taken now.
func (e *entry) missing() (name string, ok bool) {
	if _, there := e.Catalog.Versions().Named(e.together); e.together != "" && !there {
		return e.together, true
	}
	for _, w := range e.Wanted {
		if _, there := e.Catalog.Versions().Named(w.Name); !there && w.Set == "" {
			return w.Name, true
		}
	}
	return "", false
}
