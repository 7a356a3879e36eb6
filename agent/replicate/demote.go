package replicate

import (
	"context"
	"fmt"
	"time"

	"tarn/agent/naming"
)

// finalSnapshot takes and holds the snapshot that ends an owner's epoch and contains everything
// written in it. The dataset is already unmounted and read-only. Because clients are waiting,
// releasing the older tarn.last holds is left to retention.
func (w *Worker) finalSnapshot(ctx context.Context) error {
	if err := w.readLog(ctx); err != nil {
		return err
	}
	f := &w.s.f
	name := w.s.head().Name
	if !naming.IsFinal(name, w.s.a.GetEpoch()) || f.ds.Written > 0 {
		name = w.unusedSnapshotName(naming.Final(w.s.a.GetEpoch(), time.Now()))
		if err := w.cfg.Engine.Snapshot(ctx, w.l.dataset()+"@"+name); err != nil {
			return err
		}
	}
	if err := w.cfg.Engine.Hold(ctx, naming.HoldLast+w.cfg.ReplicaID, w.l.dataset()+"@"+name); err != nil {
		return err
	}
	if err := w.listVersions(ctx); err != nil {
		return fmt.Errorf("read final snapshot back: %w", err)
	}
	v, _ := f.versions.Named(name)
	w.s.heldLast = v.GUID
	w.s.heldOlder = len(w.s.heldBefore()) > 0
	return nil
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
