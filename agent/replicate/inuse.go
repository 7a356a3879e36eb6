package replicate

import (
	"context"
	"errors"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// useEvery is how often it is looked who has a share open that is to move.
	useEvery = time.Second
	// stopPatience is how long files may stay open after nobody reaches the share any more.
	// What is said then comes early enough for the promotion to be taken back before the
	// lease of the share ends, and with it the mount.
	stopPatience = 2 * time.Second
)

// unseen user of a dataset that is busy, and of which no process has anything open.
const unseenUser = "somebody whom its host does not show, perhaps in a container"

// lookForUsers finds who keeps the dataset from being unmounted, while a promotion is
// prepared that will want that, and when a demotion does not end for it.
func (w *Worker) lookForUsers(ctx context.Context) {
	op, stopping := w.s.a.GetPreparingOpId(), w.stuckOpen()
	if stopping {
		op = w.s.a.GetOpId()
	}
	if op == "" {
		w.use = nil
		return
	}
	if w.use.GetOpId() == op && w.use.GetStopping() == stopping && time.Since(w.used) < useEvery {
		return
	}
	use := &tarnv1.InUse{OpId: op, Stopping: stopping}
	if w.s.mounted() && w.cfg.Users != nil {
		var err error
		if use.By, err = w.cfg.Users(ctx, w.s.f.ds.Mountpoint, stopping); err != nil {
			w.log.Warn("who has the share open is not known", "err", err)
		}
	}
	if stopping && len(use.By) == 0 {
		use.By = []string{unseenUser}
	}
	w.use, w.used = use, time.Now()
}

// stuckOpen reports a demotion that somebody with open files keeps from ending.
func (w *Worker) stuckOpen() bool {
	f := w.failures[doUnmount]
	return w.s.a.GetRole() == tarnv1.Role_ROLE_FENCED && !w.s.a.GetSeal() && f != nil &&
		errors.Is(f.err, zfs.ErrBusy) && f.last.Sub(f.since) >= stopPatience
}

// idleSincePreparing reports that the cadence has looked since a promotion is prepared, and found
// nothing written after the snapshot head. The promotion waits for that, so it is told at once.
func (w *Worker) idleSincePreparing(head zfs.GUID) bool {
	if w.s.a.GetPreparingOpId() == "" {
		return false
	}
	t, _ := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	return t.Idle && t.Head.GUID == head && t.AsOf.After(w.preparing)
}
