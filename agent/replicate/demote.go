package replicate

import (
	"context"
	"fmt"
	"time"

	"tarn/agent/naming"
)

// finalSnapshot ends an owner's epoch: it holds everything that was ever written
// under it. The dataset is unmounted and read-only here, and clients wait: receipts of
// before are let go of afterwards, by retention.
func (w *Worker) finalSnapshot(ctx context.Context) error {
	if err := w.readLog(ctx); err != nil {
		return err
	}
	f := &w.s.f
	name := w.s.head().Name
	if !naming.IsFinal(name, w.s.a.GetEpoch()) || f.ds.Written > 0 {
		name = w.unused(naming.Final(w.s.a.GetEpoch(), time.Now()))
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

// readLog brings into a dataset what was promised to be on disk when its host crashed, and
// is in the intent log only: no snapshot has that, and nothing tells of it. ZFS reads the
// log when it mounts the dataset, read-only too; old versions refuse to take a snapshot
// before that. One that was mounted since this process began needs no look, nor one that a
// life before has ended; one whose key is missing, or that has no mountpoint, allows none.
func (w *Worker) readLog(ctx context.Context) error {
	name := w.l.dataset()
	if !w.s.unread() {
		if w.s.unseen() {
			w.log.Warn("what the intent log may have of before a crash cannot be read without the share's key and a mountpoint", "dataset", name)
		}
		return nil
	}
	if err := w.cfg.Engine.Mount(ctx, name); err != nil {
		return fmt.Errorf("mount, to have the intent log read: %w", err)
	}
	w.s.opened, w.s.released = true, false
	if err := w.cfg.Engine.Unmount(ctx, name, false); err != nil {
		return err
	}
	w.s.released = true
	d, err := w.cfg.Engine.Dataset(ctx, name)
	if err != nil {
		return fmt.Errorf("look at dataset: %w", err)
	}
	w.s.f.ds = &d
	return nil
}
