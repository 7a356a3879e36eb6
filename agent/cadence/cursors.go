package cadence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// withSoundCursors destroys the doubtful cursors of a batch's datasets, which a new snapshot would make look sound. It
// leaves a dataset out of the batch if that fails, or if the check of its last snapshot is still open.
func (c *Cadence) withSoundCursors(ctx context.Context, batch []pending) []pending {
	return slices.DeleteFunc(batch, func(p pending) bool {
		return p.e.unchecked != "" || c.noteFailure(p.e, c.dropDoubtfulCursors(ctx, p.e, p.e.Catalog.Versions())) != nil
	})
}

// noteFailure records an error, which may be nil, as the reason why an entry gets no snapshot, and returns it.
func (c *Cadence) noteFailure(e *entry, err error) error {
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		e.recordResult(err, time.Now())
		e.Notify()
	}
	return err
}

func (c *Cadence) dropDoubtfulCursors(ctx context.Context, e *entry, versions zfs.History) error {
	doubtful := naming.DoubtfulCursors(versions)
	if len(doubtful) == 0 {
		return nil
	}
	c.cfg.Logger.Warn("another tool may have replaced the dataset's history: its copies go on from an earlier snapshot", "dataset", e.Dataset)
	for _, v := range doubtful {
		if err := zfs.Ignore(c.cfg.Engine.DestroyBookmark(ctx, v.FullName()), zfs.ErrNotExist); err != nil {
			return fmt.Errorf("remove the bookmark of a replaced history: %w", err)
		}
	}
	return c.list(ctx, []*entry{e})
}

// formerHeads returns the snapshots after which a batch is taken. Only datasets in place count, since they have no holds.
func formerHeads(batch []pending) (names []string) {
	for _, p := range batch {
		if head := p.e.Catalog.Versions().Newest(); p.e.InPlace && head.GUID != 0 {
			names = append(names, head.FullName())
		}
	}
	return names
}

// markUnchecked follows a batch that was taken, and of whose former heads one is gone or could not be read.
func markUnchecked(batch []pending) {
	for _, p := range batch {
		if p.e.InPlace {
			p.e.unchecked = p.name
		}
	}
}

// recheckCursors checks the entries whose newest snapshot may have followed the destruction of a head by another tool.
// Each round repeats a check that has failed.
func (c *Cadence) recheckCursors(ctx context.Context, entries []*entry) (err error) {
	for _, e := range entries {
		if e.unchecked != "" {
			err = errors.Join(err, c.noteFailure(e, c.recheck(ctx, e)))
		}
	}
	return err
}

func (c *Cadence) recheck(ctx context.Context, e *entry) error {
	versions, err := c.cfg.Engine.Versions(ctx, e.Dataset)
	if err = zfs.Ignore(err, zfs.ErrNotExist); err != nil {
		return fmt.Errorf("look for the bookmarks of a replaced history: %w", err)
	}
	before := slices.DeleteFunc(versions, func(v zfs.Version) bool { return v.Name == e.unchecked })
	if err := c.dropDoubtfulCursors(ctx, e, before); err != nil {
		return err
	}
	e.unchecked = ""
	return nil
}
