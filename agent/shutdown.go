package agent

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// copyPatience is how long an agent that stops waits for the copies of its shares.
	copyPatience = 20 * time.Second
	shutdownPoll = 50 * time.Millisecond
)

// untilCopied returns the context of the workers. It ends with ctx if the agent is started again, is superseded or
// leaves. Otherwise the workers run on until finishCopies has returned. The caller must call stop.
func (a *Agent) untilCopied(ctx context.Context) (working context.Context, stop func()) {
	working, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	var finishing sync.WaitGroup
	finishing.Go(func() {
		select {
		case <-working.Done():
		case <-ctx.Done():
			if _, leaves := a.departure(); !leaves && !a.clones.Superseded() && !errors.Is(context.Cause(ctx), ErrRestart) {
				a.finishCopies(working)
			}
			cancel(context.Cause(ctx))
		}
	})
	return working, func() {
		cancel(nil)
		finishing.Wait()
	}
}

// finishCopies ends the writes of the active replicas, takes a last snapshot, and waits for the copies that
// are reachable. A takeover after a clean shutdown then loses nothing, and the copies can say so.
func (a *Agent) finishCopies(ctx context.Context) {
	owners := slices.DeleteFunc(a.workers.Assignments(), func(as *tarnv1.Assignment) bool {
		return as.GetRole() != tarnv1.Role_ROLE_ACTIVE || as.GetMirror() != nil
	})
	if len(owners) == 0 {
		return
	}
	a.lease.Release() // the workers suspend the exports and unmount
	if left := a.awaitEach(ctx, retireTimeout, "shares are being unmounted", owners, a.takesNoWrites); left > 0 {
		a.cfg.Logger.Warn("shares are still in use, and later writes to them are not copied", "shares", left)
	}
	closed := slices.DeleteFunc(slices.Clone(owners), func(as *tarnv1.Assignment) bool {
		worker := a.workers.Worker(as.GetReplicaId())
		return worker == nil || !worker.Closed()
	})
	closedAt := time.Now()
	snapshots, cancel := context.WithTimeout(ctx, retireTimeout)
	defer cancel()
	for _, pool := range a.pools.Present() {
		if a.pools.Missing(pool) != nil {
			continue
		}
		if err := a.pools.takeLast(snapshots, pool); err != nil {
			a.cfg.Logger.Warn("the last writes may be in no snapshot", "pool", pool, "err", err)
		}
	}
	for _, as := range closed {
		a.board.Stop(as.GetReplicaId(), a.control.session, closedAt)
	}
	if left := a.awaitEach(ctx, copyPatience, "copies fetch the last snapshot", owners, a.isCopied); left > 0 {
		a.cfg.Logger.Warn("not all copies have the last writes", "shares", left)
	}
}

// takesNoWrites reports whether a replica is unmounted, or its pool has stopped.
func (a *Agent) takesNoWrites(as *tarnv1.Assignment) bool {
	r := a.workers.Report(as.GetReplicaId())
	switch r.GetError().GetCode() {
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE:
		return true
	}
	return r.GetMountpoint() == ""
}

// isCopied reports whether each copy of an active replica has its newest snapshot and knows of the stop, or does not
// ask for them now.
func (a *Agent) isCopied(as *tarnv1.Assignment) bool {
	worker := a.workers.Worker(as.GetReplicaId())
	return worker == nil || !slices.ContainsFunc(as.GetPeers(), func(p *tarnv1.Peer) bool {
		return !p.GetMayRest() && a.streams.listens(p.GetHostId()) &&
			(!worker.HasCopied(p.GetReplicaId()) || a.board.OwesStop(as.GetReplicaId(), p.GetHostId()))
	})
}

// awaitEach waits until done is true for all assignments, and returns the number of those for which it is not.
func (a *Agent) awaitEach(ctx context.Context, patience time.Duration, doing string, all []*tarnv1.Assignment, done func(*tarnv1.Assignment) bool) int {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	left := slices.Clone(all)
	for told := time.Now(); ; {
		if left = slices.DeleteFunc(left, done); len(left) == 0 || loop.Sleep(ctx, shutdownPoll) != nil {
			return len(left)
		}
		if time.Since(told) > 5*time.Second {
			told = time.Now()
			a.cfg.Logger.Info("stopping: "+doing, "shares", len(left))
		}
	}
}
