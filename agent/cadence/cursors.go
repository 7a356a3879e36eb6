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
// leaves a dataset out of the batch if that fails.
func (c *Cadence) withSoundCursors(ctx context.Context, batch []pending) []pending {
	return slices.DeleteFunc(batch, func(p pending) bool {
		err := c.dropDoubtfulCursors(ctx, p.e, p.e.Catalog.Versions())
		if err != nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			p.e.recordResult(err, time.Now())
			p.e.Notify()
		}
		return err != nil
	})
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

// recheckCursors follows a batch just before which another tool has destroyed a head.
func (c *Cadence) recheckCursors(ctx context.Context, batch []pending, entries []*entry) error {
	var err error
	for _, p := range batch {
		versions, unlisted := c.cfg.Engine.Versions(ctx, p.e.Dataset)
		before := slices.DeleteFunc(versions, func(v zfs.Version) bool { return v.Name == p.name })
		err = errors.Join(err, zfs.Ignore(unlisted, zfs.ErrNotExist), c.dropDoubtfulCursors(ctx, p.e, before))
	}
	return errors.Join(err, c.list(ctx, entries))
}
