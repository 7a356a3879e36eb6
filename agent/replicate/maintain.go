package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maintainEvery is the base interval between runs of retention on an idle replica. Retention runs
// earlier when snapshots accumulate, or when the policy changes.
const maintainEvery = time.Minute

// pruneAfter is the number of new versions that triggers retention at once.
const pruneAfter = 8

// upkeep is the state of retention.
type upkeep struct {
	pruned   pruned
	early    earlyPruning
	guessed  bool      // Config.Settle has been told the unlogged heads
	waiting  int       // the states that only a former policy keeps
	called   time.Time // when the copies were last asked to report their snapshots
	inquired int       // how many snapshots the source has been asked about
	// stepsFrom is the first transaction group of whose snapshots all steps are known. It is 0 on a copy.
	stepsFrom uint64
}

// pruned describes the last successful run of retention.
type pruned struct {
	at    time.Time
	count int // number of versions that remained
	keep  *tarnv1.KeepPolicy
}

// maintain runs retention if it is due, and reports whether it ran. It is called only when the worker
// has no other action to perform.
func (w *Worker) maintain(ctx context.Context) bool {
	f, now := &w.s.f, time.Now()
	if !w.retains() || w.inPause() || w.backingOff(doPrune) {
		return false
	}
	w.noteFirstStep()
	pile := len(f.versions)-w.upkeep.pruned.count >= w.pileSize() || w.s.heldOlder
	if !pile && now.Sub(w.upkeep.pruned.at) < w.maintainPause() && proto.Equal(w.s.a.GetKeep(), w.upkeep.pruned.keep) {
		return false
	}
	if err := w.runRetention(ctx, pile); err != nil {
		w.failed(doPrune, err)
		w.stale = w.stale || errors.Is(err, zfs.ErrNotExist) // the dataset was destroyed or renamed outside tarn
		return true
	}
	delete(w.failures, doPrune)
	w.upkeep.pruned = pruned{at: now, count: len(w.s.f.versions), keep: w.s.a.GetKeep()}
	w.measureHistory(ctx)
	w.lookAbove(ctx)
	return true
}

// pileSize returns the number of new versions that triggers retention. A copy that is far behind waits until it has caught
// up, since each run lists all its snapshots.
func (w *Worker) pileSize() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.s.following() && w.view.behind > pruneAfter {
		return math.MaxInt
	}
	return pruneAfter * w.leisure()
}

// leisure returns the factor by which retention may run less often; see retention.Leisure. It is 1 if
// the policy has changed since the last run.
func (w *Worker) leisure() int {
	if !proto.Equal(w.s.a.GetKeep(), w.upkeep.pruned.keep) {
		return 1
	}
	return retention.Leisure(w.s.a, w.upkeep.pruned.count)
}

func (w *Worker) maintainPause() time.Duration { return time.Duration(w.leisure()) * maintainEvery }

// retains reports whether the replica is in a state in which snapshots may be removed.
func (w *Worker) retains() bool {
	f, role := &w.s.f, w.s.a.GetRole()
	return f.ds != nil && !w.s.gone && f.moved == nil && w.refusal == nil && w.s.conforms() && w.s.instant != (instant{unknown: true}) &&
		(role == tarnv1.Role_ROLE_ACTIVE || role == tarnv1.Role_ROLE_SECONDARY)
}

// top returns the dataset from which the inventory lists the replica. That is the root for all members of a tree.
func (w *Worker) top() string { return strings.TrimSuffix(w.l.dataset(), "/"+w.s.a.GetMemberName()) }

// measureHistory updates the space in use from the view that retention has just used.
func (w *Worker) measureHistory(ctx context.Context) {
	seen, err := w.cfg.Inventory.Datasets(ctx, w.maintainPause(), w.top())
	if d := seen.Replica(w.l.replica, w.l.dataset()); err == nil && d != nil { // retention has already reported a failure
		w.s.f.ds.SnapshotsUsed = d.SnapshotsUsed
		if seen.Begun.After(w.size.at) {
			w.s.f.ds.Used = d.Used
		}
	}
}

// runRetention runs retention. Unless snapshots have piled up, it first updates the worker's state from the
// inventory, and lists this dataset separately only if there is something to remove.
func (w *Worker) runRetention(ctx context.Context, pile bool) error {
	if pile {
		return w.prune(ctx)
	}
	versions, err := w.cfg.Inventory.Versions(ctx, w.maintainPause()/2, w.top())
	if err != nil {
		return fmt.Errorf("list snapshots of pool: %w", err)
	}
	seen, err := w.cfg.Inventory.Datasets(ctx, w.maintainPause()/2, w.top())
	if err != nil {
		return fmt.Errorf("list datasets: %w", err)
	}
	d := seen.Replica(w.l.replica, w.l.dataset())
	known := func(v zfs.Version) bool { _, found := w.s.f.versions.Find(v.GUID); return found }
	if d == nil || w.s.head().GUID != 0 && !slices.ContainsFunc(versions.Of[d.Name], known) {
		w.Look() // the dataset was destroyed or renamed outside tarn, or is newer than one of the listings
		return nil
	}
	w.s.below = seen.Child(d.Name)
	if w.applyListing(versions.Asked, versions.Of[d.Name]) || w.remounted(d.Mounted, seen.Begun) || w.differs(*d, seen.Begun) {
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

// applyListing stores a listing in the catalog, and reports whether the newest snapshot differs from the
// one in the worker's facts although no pull is running.
func (w *Worker) applyListing(asked inventory.Moment, versions zfs.History) bool {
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
	return d.GUID != ds.GUID || d.ReadOnly != ds.ReadOnly || d.Mountpoint != ds.Mountpoint || d.CanMount != ds.CanMount || len(d.Bars) != len(ds.Bars) ||
		!maps.Equal(properties.InForce(d), properties.InForce(*ds)) || properties.Marked(d) != properties.Marked(*ds) ||
		d.KeyLoaded != ds.KeyLoaded || d.KeyLocation != ds.KeyLocation || inventory.MarksOf(d) != w.s.f.marks ||
		d.User[naming.MarkKey] != ds.User[naming.MarkKey] || d.EncryptionRoot != ds.EncryptionRoot ||
		slices.ContainsFunc(removableMarks, func(mark string) bool { return d.Local(mark) != ds.Local(mark) })
}

// removableMarks are those that the manual or a problem tells a person to remove.
var removableMarks = []string{naming.MarkTaken, properties.LeftQuotaMark, zfs.PropBarrier}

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
		w.upkeep.waiting = o.Retained.Waiting
		w.cfg.Hooks.Holds(w.cfg.ReplicaID, o.Holds)
		w.cfg.Hooks.Retained(w.cfg.ReplicaID, o.Retained)
	}
	w.cfg.Hooks.StaleHolds(o.Unknown)
	side := "target"
	if w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE {
		side = "source"
	}
	for _, reason := range o.Refused {
		w.cfg.Hooks.PruneFailed(side, reason)
	}
	if o.Destroyed > 0 {
		w.cfg.Hooks.Pruned(side, o.Destroyed)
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
