package replicate

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// finalSnapshot takes the snapshot that ends an owner's epoch and contains everything written in it. The dataset is
// already unmounted. The snapshot needs no hold, because a fenced replica runs no retention.
func (w *Worker) finalSnapshot(ctx context.Context) error {
	if err := w.readLog(ctx); err != nil || w.s.final() {
		return err
	}
	s := &w.s
	if err := w.dropDoubtfulCursors(ctx); err != nil {
		return err
	}
	name := w.l.dataset() + "@" + w.unusedSnapshotName(naming.Final(s.a.GetEpoch(), time.Now()))
	s.froze, s.previous = s.f.ds.Written, s.f.versions.Newest().GUID
	if err := w.despiteQuotas(ctx, func() error { return w.cfg.Team.snapshot(ctx, w, name) }); err != nil {
		return err
	}
	asked := inventory.Now()
	found, err := w.cfg.Engine.Named(ctx, name)
	if err != nil || found[0].GUID == 0 || !w.catalog.Add(asked, found[0]) {
		return fmt.Errorf("read final snapshot back: %w", cmp.Or(err, zfs.ErrNotExist))
	}
	s.f.versions, s.f.ds.Written = w.catalog.Versions(), 0
	return nil
}

// dropDoubtfulCursors destroys the cursors that the final snapshot would make look sound, as the cadence does for its own.
func (w *Worker) dropDoubtfulCursors(ctx context.Context) error {
	doubtful := naming.DoubtfulCursors(w.s.f.versions)
	if len(doubtful) == 0 {
		return nil
	}
	w.log.Warn("another tool may have replaced the dataset's history: its copies go on from an earlier snapshot", "dataset", w.l.dataset())
	for _, v := range doubtful {
		if err := zfs.Ignore(w.cfg.Engine.DestroyBookmark(ctx, v.FullName()), zfs.ErrNotExist); err != nil {
			return fmt.Errorf("remove the bookmark of a replaced history: %w", err)
		}
	}
	return w.listVersions(ctx)
}

// readLog makes ZFS replay the intent log, by mounting and unmounting the dataset. After a crash,
// acknowledged writes may exist only in that log; a snapshot would silently miss them, and old ZFS
// versions refuse the snapshot. A read-only mount replays the log too. readLog skips a dataset that
// was mounted since this process started, or whose demotion is already complete. Without a key or a
// mountpoint it can only log a warning.
func (w *Worker) readLog(ctx context.Context) error {
	name := w.l.dataset()
	if !w.s.canReplayLog() {
		if w.s.logUnreplayed() {
			w.log.Warn("what the intent log may have of before a crash cannot be read without the share's key and a mountpoint", "dataset", name)
		}
		return nil
	}
	if err := w.home().Replay(ctx); err != nil {
		w.s.released = false
		return fmt.Errorf("mount, to have the intent log read: %w", err)
	}
	w.s.opened, w.s.released = true, true
	d, err := w.cfg.Engine.Dataset(ctx, name)
	if err != nil {
		return fmt.Errorf("look at dataset: %w", err)
	}
	w.s.f.ds = &d
	return nil
}

// closed reports whether an active replica takes no writes, and has none in its intent log.
func (s *state) closed() bool {
	return s.f.ds != nil && s.kind() == "" && !s.lease && !s.open() && s.f.ds.ReadOnly && s.opened
}

// Closed reports whether the next snapshot of an active replica has all its writes. Any goroutine may call it.
func (w *Worker) Closed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view.closed
}
