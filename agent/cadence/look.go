package cadence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tarn/agent/catalog"
	"tarn/agent/naming"
	"tarn/zfs"
)

// listTogether is from how many datasets on one listing of the pool is cheaper
// than one listing each.
const listTogether = 8

// listShare is the part of a pool's replicas, one in so many, up to which a look at each is
// cheaper than one at all.
const listShare = 20

// tick does one round: look at what is due, take what is dirty in one call, tell
// followers.
func (c *Cadence) tick(ctx context.Context) error {
	c.batch.Lock()
	defer c.batch.Unlock()
	due := c.dueEntries(time.Now())
	if len(due) == 0 {
		return nil
	}
	begun := time.Now()
	exact, err := c.settled(ctx, c.resyncing(due))
	if err != nil {
		return err
	}
	// Snapshots after datasets: one that somebody else takes in between is then the
	// head, and the data were equal to it later than begun, never earlier.
	there, err := c.datasets(ctx, due, begun)
	if err != nil {
		return err
	}
	unsure := c.unsure(due, there, begun)
	if err := c.list(ctx, unsure); err != nil {
		return err
	}
	c.date(unsure, there, begun)
	batch := c.look(due, there, begun, exact)
	if len(batch) > 0 {
		err = c.take(ctx, batch)
	}
	c.publish(due)
	return err
}

// settled makes a listing exact: that nothing was written can then be said of the
// time at which it was asked for. Where everything is being written to, there is
// nothing of the kind to be said, and writers are not disturbed unless it is needed.
func (c *Cadence) settled(ctx context.Context, needed bool) (exact bool, err error) {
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

// resyncing reports that somebody waits for what is written to one of these.
func (c *Cadence) resyncing(due []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(due, func(e *entry) bool { return !maps.Equal(e.serving, e.seen.Resynced) })
}

// datasets looks at those of due, and at the whole pool where that is cheaper.
func (c *Cadence) datasets(ctx context.Context, due []*entry, begun time.Time) (map[string]*zfs.Dataset, error) {
	if c.few(due) {
		return c.each(ctx, due)
	}
	list, err := c.cfg.Engine.Datasets(ctx, c.cfg.Root)
	if err != nil {
		return nil, fmt.Errorf("list datasets: %w", err)
	}
	there := byName(list)
	c.count(there, begun)
	return there, nil
}

// few reports that a look at each costs less than one at the whole pool.
func (c *Cadence) few(entries []*entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.CheapCalls || len(entries) < max(listTogether, len(c.all)/listShare)
}

func (c *Cadence) each(ctx context.Context, due []*entry) (map[string]*zfs.Dataset, error) {
	there := make(map[string]*zfs.Dataset, len(due))
	for _, e := range due {
		list, err := c.cfg.Engine.Datasets(ctx, e.Dataset) // with what somebody made below it
		if errors.Is(err, zfs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("look at dataset: %w", err)
		}
		for i := range list {
			there[list[i].Name] = &list[i]
		}
	}
	return there, nil
}

func byName(list []zfs.Dataset) map[string]*zfs.Dataset {
	there := make(map[string]*zfs.Dataset, len(list))
	for i := range list {
		there[list[i].Name] = &list[i]
	}
	return there
}

// unsure picks those whose snapshots have to be listed before anything is decided: where a user's
// snapshot may be there, and where the newest snapshot may be another one than the last time.
func (c *Cadence) unsure(due []*entry, there map[string]*zfs.Dataset, now time.Time) []*entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	versions := 0
	for _, e := range due {
		versions += len(e.Catalog.Versions())
	}
	return slices.DeleteFunc(slices.Clone(due), func(e *entry) bool {
		d := there[e.Dataset]
		_, wanted := e.missing()
		switch {
		case d == nil || wanted || now.Sub(e.listedAt) >= relist:
			return false
		case !e.changed.IsZero() && e.changed.Equal(d.SnapshotsChanged):
			return true
		case d.Newest == "": // zfs-fuse does not name it
			return d.Written > 0 && e.snapshotted() && versions > fewVersions && !slices.ContainsFunc(e.Catalog.Versions(), naming.ToolRuns)
		}
		unchanged := d.SnapshotsChanged.IsZero() && naming.IsReplication(d.Newest)
		return d.Newest == e.seen.Head.Name && (d.Written > 0 && e.snapshotted() || unchanged)
	})
}

// fewVersions is how many snapshots may be listed in every round only to find those of another tool.
const fewVersions = 100

// tellable is how much older than a look the change of a snapshot has to be, so that a
// later one has another time: those are whole seconds.
const tellable = 2 * time.Second

// date notes how old the listings are that were just made, by what the datasets said of
// their snapshots before, at begun.
func (c *Cadence) date(listed []*entry, there map[string]*zfs.Dataset, begun time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range listed {
		e.changed = time.Time{}
		if d := there[e.Dataset]; d != nil && begun.Sub(d.SnapshotsChanged) >= tellable {
			e.changed = d.SnapshotsChanged
		}
	}
}

// list reads heads and names of entries anew.
func (c *Cadence) list(ctx context.Context, entries []*entry) error {
	asked := catalog.Now()
	if c.few(entries) {
		for _, e := range entries {
			v, err := c.cfg.Engine.Versions(ctx, e.Dataset)
			if err != nil && !errors.Is(err, zfs.ErrNotExist) {
				return fmt.Errorf("list snapshots: %w", err)
			}
			c.learn(e, asked, v)
		}
		return nil
	}
	all, err := c.cfg.Engine.VersionsBelow(ctx, c.cfg.Root)
	if err != nil {
		return fmt.Errorf("list snapshots of pool: %w", err)
	}
	for _, e := range entries {
		c.learn(e, asked, all[e.Dataset])
	}
	return nil
}

func (c *Cadence) learn(e *entry, asked catalog.Moment, versions zfs.History) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.Catalog.Put(asked, versions)
	e.listedAt = time.Now()
	for _, v := range versions {
		if epoch, seq := naming.Position(v.Name, e.Share); epoch == e.Epoch {
			e.seq = max(e.seq, seq)
		}
	}
	if head := versions.Newest(); head.GUID != e.seen.Head.GUID {
		e.seen.Head, e.seen.AsOf = head, time.Time{}
	}
}

// look compares the listing with what is due and picks what to take. Where the
// listing is not exact, what seems unchanged may have been written to a moment ago:
// it is then no news.
func (c *Cadence) look(due []*entry, there map[string]*zfs.Dataset, begun time.Time, exact bool) []pending {
	c.mu.Lock()
	defer c.mu.Unlock()
	var batch []pending
	c.quiet = false
	below := naming.Children(there, c.cfg.Root)
	for _, e := range due {
		d := there[e.Dataset]
		if d == nil { // somebody renamed or destroyed it
			e.seen.Mounted, e.seen.Listed = false, begun
			defer e.Notify()
			continue
		}
		if !d.Mounted {
			defer e.Notify() // the lease is over, or somebody fenced it behind our back
		}
		e.seen.Dirty, e.seen.Used, e.seen.Mounted, e.seen.Listed = d.Written, d.Used, d.Mounted, begun
		e.seen.SnapshotsUsed = d.SnapshotsUsed
		if e.seen.Below != below[e.Dataset] {
			e.seen.Below = below[e.Dataset]
			defer e.Notify()
		}
		clean := d.Written == 0 && e.seen.Head.GUID != 0
		c.quiet = c.quiet || clean
		if clean && exact && !e.seen.Idle {
			defer e.Notify()
		}
		e.seen.Idle = clean && (exact || e.seen.Idle)
		if clean && exact {
			e.seen.AsOf, e.seen.Resynced = begun, e.serving
		}
		if name, ok := e.wants(clean); ok {
			batch, e.renewing = append(batch, pending{e: e, name: name}), e.Renewals
		} else if e.seen.Err != nil {
			e.note(nil, begun) // what could not be taken is gone again
			defer e.Notify()
		}
	}
	return batch
}

// wants names the snapshot to take now: a user's first, for it serves as a
// replication snapshot, too.
func (e *entry) wants(clean bool) (string, bool) {
	if name, ok := e.missing(); ok {
		return name, true
	}
	if clean && e.Renewals == e.renewed && e.lasts(e.seen.Head.Name) || !e.snapshotted() {
		return "", false
	}
	e.seq++
	return naming.Replication(e.Share, e.Epoch, e.seq, time.Now()), true
}

// snapshotted reports whether changes get replication snapshots.
func (e *entry) snapshotted() bool { return len(e.Peers) > 0 || e.History }

// lasts reports whether a snapshot can stand for the live data. Another tool may destroy its own at
// any time, and a user's may be deleted while the history needs that state. With the head that a revert
// left when it was given up, no secondary counts as ready.
func (e *entry) lasts(name string) bool {
	return naming.IsReplication(name) || strings.HasPrefix(name, naming.UserPrefix) && !e.History
}

// missing is a user's snapshot that has to exist and does not.
func (e *entry) missing() (name string, ok bool) {
	for _, name := range e.Wanted {
		if _, there := e.Catalog.Versions().Named(name); !there {
			return name, true
		}
	}
	return "", false
}
