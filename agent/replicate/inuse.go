package replicate

import (
	"context"
	"errors"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// useEvery is the interval between checks for open files on a share that is about to move.
	useEvery = time.Second
	// stopPatience is how long files may stay open after a demotion has unexported the share, before
	// their users are reported. It is short enough for the promotion to be canceled before the share's
	// lease ends, and with it the mount.
	stopPatience = 2 * time.Second
)

// unseenUser is reported as the user of a busy dataset on which no process with open files is found.
const unseenUser = "somebody whom its host does not show, perhaps in a container"

// usage is the search for the share's users before a promotion.
type usage struct {
	preparing time.Time // when the worker learned of the promotion
	found     *tarnv1.InUse
	at        time.Time // when they were found
}

// lookForUsers updates w.use.found with the processes and clients that block an unmount of the dataset. It
// does so only while a promotion is being prepared, or while open files block a demotion.
func (w *Worker) lookForUsers(ctx context.Context) {
	op, stopping := w.s.a.GetPreparingOpId(), w.stuckOpen()
	if stopping {
		op = w.s.a.GetOpId()
	}
	if op == "" {
		w.use.found = nil
		return
	}
	if w.use.found.GetOpId() == op && w.use.found.GetStopping() == stopping && time.Since(w.use.at) < useEvery && w.s.changedAt.Before(w.use.at) {
		return
	}
	use := &tarnv1.InUse{OpId: op, Stopping: stopping}
	if w.s.mounted() && w.cfg.Users != nil {
		var err error
		if use.By, err = w.searchUsers(ctx, stopping); errors.Is(err, context.Canceled) {
			return
		} else if err != nil {
			w.log.Warn("who has the share open is not known", "err", err)
		}
		if w.s.inTree() {
			use.By = zfs.WithoutDatasets(use.By)
		}
	}
	if w.s.targetMayRun() {
		use.By = append(use.By, "a unit that is bound to the share")
	}
	if w.s.target.lingers && len(use.By) == 0 {
		use.By = []string{"the agent, which lists the group's datasets"}
	}
	if stopping && len(use.By) == 0 {
		use.By = []string{unseenUser}
	}
	w.use.found, w.use.at = use, time.Now()
}

// searchUsers calls Config.Users until the replica gets another role. On a slow host the search can outlast the lease
// of a replica that has been told to stop.
func (w *Worker) searchUsers(ctx context.Context, stopping bool) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.mu.Lock()
	if w.endSearch = cancel; w.assigned.GetRole() != w.s.a.GetRole() {
		cancel()
	}
	w.mu.Unlock()
	return w.cfg.Users(ctx, w.s.f.ds.Mountpoint, stopping)
}

// stuckOpen reports whether open files have blocked the unmount of a demotion for stopPatience.
func (w *Worker) stuckOpen() bool {
	f := w.failures[doUnmount]
	return w.s.a.GetRole() == tarnv1.Role_ROLE_FENCED && !w.s.a.GetSeal() && f != nil &&
		errors.Is(f.err, zfs.ErrBusy) && f.last.Sub(f.since) >= stopPatience
}

// idleSincePreparing reports whether the cadence has checked the dataset since a promotion began to be
// prepared, and found no writes after the snapshot head. The promotion waits for this, so it is part
// of the report that is published at once.
func (w *Worker) idleSincePreparing(head zfs.GUID) bool {
	if w.s.a.GetPreparingOpId() == "" {
		return false
	}
	t, _ := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	return t.Idle && t.Head.GUID == head && t.AsOf.After(w.use.preparing)
}
