package replicate

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/catalog"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maintainEvery is the base interval between runs of retention on an idle replica. Retention runs
// earlier when snapshots accumulate, or when the policy changes.
const maintainEvery = time.Minute

// pruneAfter is the number of new versions that triggers retention at once.
const pruneAfter = 8

// maintain runs retention if it is due, and reports whether it ran. It is called only when the worker
// has no other action to perform.
func (w *Worker) maintain(ctx context.Context) bool {
	f, now := &w.s.f, time.Now()
	if !w.retains() || w.backingOff(doPrune) {
		return false
	}
	pile := len(f.versions)-w.pruned.count >= pruneAfter*w.leisure() || w.s.heldOlder
	if !pile && now.Sub(w.pruned.at) < w.maintainPause() && proto.Equal(w.s.a.GetKeep(), w.pruned.keep) {
		return false
	}
	if err := w.runRetention(ctx, pile); err != nil {
		w.failed(doPrune, err)
		w.stale = w.stale || errors.Is(err, zfs.ErrNotExist) // the dataset was destroyed or renamed outside tarn
		return true
	}
	delete(w.failures, doPrune)
	w.pruned = pruned{at: now, count: len(w.s.f.versions), keep: w.s.a.GetKeep()}
	w.measureHistory(ctx)
	return true
}

// leisure returns the factor by which retention may run less often; see retention.Leisure. It is 1 if
// the policy has changed since the last run.
func (w *Worker) leisure() int {
	if !proto.Equal(w.s.a.GetKeep(), w.pruned.keep) {
		return 1
	}
	return retention.Leisure(w.s.a, w.pruned.count)
}

func (w *Worker) maintainPause() time.Duration { return time.Duration(w.leisure()) * maintainEvery }

// retains reports whether the replica is in a state in which snapshots may be removed.
func (w *Worker) retains() bool {
	f, role := &w.s.f, w.s.a.GetRole()
	return f.ds != nil && !w.s.gone && f.moved == nil && w.refusal == nil && w.s.conforms() &&
		(role == tarnv1.Role_ROLE_ACTIVE || role == tarnv1.Role_ROLE_SECONDARY)
}

// measureHistory updates the space in use from the survey that retention has just used.
func (w *Worker) measureHistory(ctx context.Context) {
	if w.cfg.Survey == nil {
		return
	}
	seen, _ := w.cfg.Survey.Since(ctx, time.Now().Add(-w.maintainPause())) // retention has already reported a failure
	if d, listed := seen.Datasets[w.l.dataset()]; listed {
		w.s.f.ds.SnapshotsUsed = d.SnapshotsUsed
		if seen.Begun.After(w.measured) {
			w.s.f.ds.Used = d.Used
		}
	}
}

// runRetention runs retention. Unless snapshots have piled up, it first updates the worker's state
// from the pool's survey, which all replicas share, and lists this dataset separately only if there is
// something to remove.
func (w *Worker) runRetention(ctx context.Context, pile bool) error {
	if w.cfg.Survey == nil || pile {
		return w.prune(ctx)
	}
	seen, err := w.cfg.Survey.Since(ctx, time.Now().Add(-w.maintainPause()/2))
	if err != nil {
		return err
	}
	versions, listed := seen.Versions[w.l.dataset()]
	if _, own := seen.Datasets[w.l.dataset()]; !listed && len(w.s.f.versions) > 0 || w.s.inPlace() && !own {
		w.Look() // the dataset was destroyed or renamed outside tarn
		return nil
	}
	w.s.below = seen.Below[w.l.dataset()]
	if d, listed := seen.Datasets[w.l.dataset()]; listed && (w.applySurvey(seen.Asked, versions) || w.remounted(d.Mounted, seen.Begun) || w.differs(d, seen.Begun)) {
		w.Look()
	}
	found, idle, err := w.pruner.Idle(ctx, w.s.a, seen)
	if err != nil {
		return err
	}
	if idle {
		w.reportRetention(found)
		return nil
	}
	return w.prune(ctx)
}

// remounted reports whether a listing that started at begun shows that the dataset was mounted or
// unmounted outside tarn.
func (w *Worker) remounted(mounted bool, begun time.Time) bool {
	return w.s.f.ds != nil && w.s.f.ds.Mounted != mounted && begun.After(w.s.mountedAt)
}

// applySurvey stores a listing in the catalog, and reports whether the newest snapshot differs from the
// one in the worker's facts although no pull is running.
func (w *Worker) applySurvey(asked catalog.Moment, versions zfs.History) bool {
	w.catalog.Put(asked, versions)
	return !w.s.pulling && w.catalog.Versions().Newest().GUID != w.s.f.versions.Newest().GUID
}

// differs reports whether a listing that started at begun shows that the dataset was changed or
// replaced outside tarn.
func (w *Worker) differs(d zfs.Dataset, begun time.Time) bool {
	ds := w.s.f.ds
	if ds == nil || w.s.pulling || !begun.After(w.s.changedAt) {
		return false
	}
	return d.GUID != ds.GUID || d.ReadOnly != ds.ReadOnly || d.Mountpoint != ds.Mountpoint || d.CanMount != ds.CanMount || len(d.Bars) != len(ds.Bars) || d.Quota != ds.Quota || d.RefQuota != ds.RefQuota ||
		d.KeyLoaded != ds.KeyLoaded || d.KeyLocation != ds.KeyLocation || marksOf(d) != w.s.f.marks
}

// prune updates the holds and destroys the snapshots that retention does not keep.
func (w *Worker) prune(ctx context.Context) error {
	begun := time.Now()
	if err := w.home().Verify(ctx); err != nil {
		return err
	}
	if err := w.settle(ctx); err != nil {
		return err
	}
	done, err := w.pruner.Run(ctx, w.s.a, w.s.f.versions)
	w.askCatalog()
	w.reportRetention(done)
	if err == nil {
		w.phase("prune", begun)
	}
	return err
}

// reportRetention passes the outcome of retention to the hooks.
func (w *Worker) reportRetention(o retention.Outcome) {
	if !o.Retained.At.IsZero() {
		w.waiting = o.Retained.Waiting
		w.hooks.Holds(w.cfg.ReplicaID, o.Holds)
		w.hooks.Retained(w.cfg.ReplicaID, o.Retained)
	}
	w.hooks.StaleHolds(o.Unknown)
	side := "target"
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
		side = "source"
	}
	for _, reason := range o.Refused {
		w.hooks.PruneFailed(side, reason)
	}
	if o.Destroyed > 0 {
		w.hooks.Pruned(side, o.Destroyed)
	}
}

// settle updates the holds for the snapshots that were received or sent since retention last ran, and
// lists the versions again.
func (w *Worker) settle(ctx context.Context) error {
	if err := w.listVersions(ctx); err != nil {
		return err
	}
	changed, err := w.settleSteps(ctx)
	if err != nil {
		return err
	}
	moved, err := w.settleReceipts(ctx)
	if err != nil || !changed && !moved {
		return err
	}
	w.pruner.HoldsChanged()
	return w.listVersions(ctx)
}

// settleReceipts moves the tarn.last hold to the newest received snapshot and releases older ones. It
// reports whether there was anything to do.
func (w *Worker) settleReceipts(ctx context.Context) (bool, error) {
	switch {
	case w.s.a.GetRole() == tarnv1.Role_ROLE_SECONDARY && w.s.headUnheld() && !w.s.mayBeTail():
		return true, w.holdLast(ctx)
	case w.s.heldOlder:
		return true, w.releaseReceipts(ctx)
	}
	return false, nil
}
