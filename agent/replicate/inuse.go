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
	// unbound is the last search for containers.
	unbound struct {
		op     string
		labels []string
		at     time.Time
	}
}

// lookForContainers keeps the bound programs running while a container that is not bound would fail the promotion
// anyway. A group's own replica searches for all members. After a search without a find the programs stop, and stay so.
func (w *Worker) lookForContainers(ctx context.Context) {
	op, last := w.s.a.GetPreparingOpId(), &w.use.unbound
	if op == "" || w.cfg.Containers == nil || w.s.a.GetMemberName() != "" {
		last.op, last.labels = "", nil
		return
	}
	if last.op != op { // the search may be slow, and a leader that hears nothing goes on after a few seconds
		w.use.found, w.use.at = &tarnv1.InUse{OpId: op, By: []string{"tarn's search for containers"}}, time.Time{}
		w.report()
	}
	if last.op != op || len(last.labels) > 0 && time.Since(last.at) >= useEvery {
		ctx, cancel := w.untilNewRole(ctx)
		defer cancel()
		labels, err := w.cfg.Containers(ctx, w.cfg.ReplicaID)
		if err != nil {
			w.log.Warn("which containers have the share mounted is not known", "err", err)
		}
		last.op, last.labels, last.at = op, labels, time.Now()
	}
	w.s.target.lingers = w.s.target.lingers || len(last.labels) > 0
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
	if labels := w.use.unbound.labels; len(labels) > 0 {
		w.use.found = &tarnv1.InUse{OpId: op, By: labels, Containers: true}
		return
	}
	if w.use.found.GetOpId() == op && !w.use.found.GetContainers() && w.use.found.GetStopping() == stopping && time.Since(w.use.at) < useEvery && w.s.changedAt.Before(w.use.at) {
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
	switch {
	case w.s.target.lingers:
		use.By = append(use.By, "the agent's listing of the group's datasets")
	case w.s.targetMayRun():
		use.By = append(use.By, "the share's systemd target, which has not stopped yet")
	}
	if stopping && len(use.By) == 0 {
		use.By = []string{unseenUser}
	}
	w.use.found, w.use.at = use, time.Now()
}

func (w *Worker) searchUsers(ctx context.Context, stopping bool) ([]string, error) {
	ctx, cancel := w.untilNewRole(ctx)
	defer cancel()
	return w.cfg.Users(ctx, w.s.f.ds.Mountpoint, stopping)
}

// untilNewRole returns the context for a search, which ends when the replica gets another role. On a slow host a search
// can outlast the lease of a replica that has been told to stop.
func (w *Worker) untilNewRole(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.endSearch = cancel; w.assigned.GetRole() != w.s.a.GetRole() {
		cancel()
	}
	return ctx, cancel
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
