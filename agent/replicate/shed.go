package replicate

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A replica reports early pruning for the duration tellFor, and normally at most once per tellEvery,
// because each report becomes a message in the control plane's log.
const (
	tellFor   = 2 * time.Minute
	tellEvery = 10 * time.Minute
)

// earlyPruning summarizes the snapshots that were destroyed early to free space. told is the summary
// being reported, and untold collects later ones.
type earlyPruning struct{ told, untold *tarnv1.EarlyPruning }

// Limits implements pools.Shedder.
func (w *Worker) Limits() (active, quota bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.assigned.GetRole() == tarnv1.Role_ROLE_ACTIVE, w.view.quota
}

// Shed destroys snapshots of the given rank early, to free space in the pool or within the quota of a dataset,
// and returns their number. It waits for the worker to finish its current round.
func (w *Worker) Shed(ctx context.Context, rank retention.Rank, quota string) int {
	done := make(chan int, 1)
	_ = w.runBetweenRounds(ctx, func(run context.Context) { done <- w.shed(run, rank, quota) }) // it fails only when ctx ends
	select {
	case n := <-done:
		return n
	case <-ctx.Done():
		return 0
	}
}

func (w *Worker) shed(ctx context.Context, rank retention.Rank, quota string) int {
	w.askCatalog()
	if w.s.a == nil || w.stale || !w.retains() || w.s.following() && rank > retention.RankFormer {
		return 0
	}
	short := retention.Shortage{Rank: rank, Reported: w.reported()}
	w.shedding.Store(true)
	gone, err := w.pruner.Sheddable(ctx, w.s.a, w.s.f.versions, short)
	w.shedding.Store(false)
	if _, compared := zfs.History(gone).Find(w.cfg.Comparisons.Reads(w.cfg.ReplicaID)); compared {
		w.cfg.Comparisons.End(w.cfg.ReplicaID, readerPatience)
	}
	if err == nil && len(gone) > 0 {
		if gone, err = nil, w.settle(ctx); err == nil {
			gone, err = w.pruner.Shed(ctx, w.s.a, w.s.f.versions, short)
		}
		w.stale = true
	}
	if err != nil {
		w.failed(doPrune, err)
		return 0
	}
	if len(gone) > 0 {
		u := w.upkeep.early.add(gone[0].Creation, gone[len(gone)-1].Creation)
		counts := [...]*int32{retention.RankRecent: &u.Recent, retention.RankFormer: &u.Former, retention.RankCopied: &u.Copied, retention.RankAwaited: &u.Awaited}
		*counts[rank], u.QuotaDataset = *counts[rank]+int32(len(gone)), quota
		w.reportRetention(retention.Outcome{Destroyed: len(gone)})
		w.log.Warn("space is short: snapshots were removed early", "quota", quota, "count", len(gone), "oldest", gone[0].Name, "newest", gone[len(gone)-1].Name)
	}
	return len(gone)
}

// add extends the untold summary to snapshots from first to last, and returns it.
func (e *earlyPruning) add(first, last time.Time) *tarnv1.EarlyPruning {
	if e.untold == nil {
		e.untold = &tarnv1.EarlyPruning{Oldest: timestamppb.New(first)}
	}
	u := e.untold
	if first.Before(u.GetOldest().AsTime()) {
		u.Oldest = timestamppb.New(first)
	}
	if last.After(u.GetNewest().AsTime()) {
		u.Newest = timestamppb.New(last)
	}
	return u
}

// current returns the summary to report now, or nil. The first loss of copied, awaited or skipped states is
// reported after ten seconds, without waiting for tellEvery.
func (e *earlyPruning) current(now time.Time) *tarnv1.EarlyPruning {
	age := now.Sub(e.told.GetAt().AsTime())
	worse := e.told.GetCopied() == 0 && e.untold.GetCopied() > 0 || e.told.GetAwaited() == 0 && e.untold.GetAwaited() > 0 ||
		e.told.GetSkipped() == 0 && e.untold.GetSkipped() > 0
	if e.untold != nil && (age >= tellEvery || worse && age >= 10*time.Second) {
		e.told, e.untold, age = e.untold, nil, 0
		e.told.At = timestamppb.New(now)
	}
	if age >= tellFor {
		return nil
	}
	return e.told
}

// errCrowding keeps a secondary's history from using the last space of a pool that serves other
// shares.
var errCrowding = fmt.Errorf("the pool's last space is left to the shares that are written there: %w", zfs.ErrNoSpace)

// mustLeaveSpace reports whether the secondary must stop receiving with errCrowding. It never blocks a
// promotion.
func (w *Worker) mustLeaveSpace() bool {
	a := w.s.a
	return w.cfg.Crowded != nil && w.cfg.Crowded() && retention.KeepsHistory(a.GetKeep()) && a.GetOpId() == "" && w.s.f.ds != nil && w.s.f.ds.SnapshotsUsed > 0
}

// historyAdvice returns the advice that is appended to an out-of-space error if the replica's history
// uses space, and "" otherwise.
func (w *Worker) historyAdvice() string {
	if !retention.KeepsHistory(w.s.a.GetKeep()) || w.s.f.ds == nil || w.s.f.ds.SnapshotsUsed == 0 {
		return ""
	}
	return fmt.Sprintf("; its history takes %d MiB, and is not given up while it may be the only good state: check the share, then keep less with `tarn replica set %s --keep POLICY --now`",
		(w.s.f.ds.SnapshotsUsed+1<<20-1)>>20, w.cfg.ReplicaID)
}
