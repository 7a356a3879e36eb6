package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"tarn/agent/export"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// dismissEvery is the interval at which the waiting exports are compared with changed assignments.
const dismissEvery = 2 * time.Second

// dismissClients gives the clients of waiting exports their error once the share has moved away or is deleted. A worker
// does that, too, but there is none while the pool is missing, or after the replica has left. It runs until ctx ends.
func (a *Agent) dismissClients(ctx context.Context) error {
	for compared, failing := uint64(0), false; loop.Sleep(ctx, dismissEvery) == nil; {
		revision := a.workers.Revision()
		if revision == compared && !failing || revision == 0 || slices.ContainsFunc(a.workers.Assignments(), a.awaitsTurn) {
			continue
		}
		err := a.dismissExcept(ctx, a.workers.Assignments)
		if err != nil && !failing && ctx.Err() == nil {
			a.cfg.Logger.Warn("clients of a share that has left this host may still wait for it", "err", err)
		}
		compared, failing = revision, err != nil
	}
	return nil
}

// awaitsTurn reports whether a replica's worker will soon dismiss its clients, with one command for a whole tree.
func (a *Agent) awaitsTurn(as *tarnv1.Assignment) bool {
	w := a.workers.Worker(as.GetReplicaId())
	return w != nil && w.AwaitsTurn()
}

// dismissExcept removes the waiting exports that none of the assignments may put back in force.
func (a *Agent) dismissExcept(ctx context.Context, assignments func() []*tarnv1.Assignment) error {
	all, err := a.exports.List(ctx)
	current := assignments() // after the list, so that they cover all its exports
	for _, e := range all {
		if e.Waits && !slices.ContainsFunc(current, func(as *tarnv1.Assignment) bool { return servesAgain(a.cfg, as, e) }) {
			err = errors.Join(err, a.exports.Dismiss(ctx, e.FSID))
		}
	}
	return err
}

// servesAgain reports whether an assignment may put a waiting export back in force. A promotion may yet be cancelled.
func servesAgain(cfg Config, as *tarnv1.Assignment, e export.Export) bool {
	same := as.GetExports().GetFsid() == e.FSID
	switch as.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE, tarnv1.Role_ROLE_SECONDARY:
		return same && hasClients(as.GetExports())
	case tarnv1.Role_ROLE_FENCED:
		return same || cfg.Layout().Dataset(as) == e.Source
	}
	return false
}

// hasClients reports whether an export admits anybody. A dataset in place is not exported otherwise.
func hasClients(e *tarnv1.Exports) bool { return len(e.GetRules()) > 0 || e.GetService() != nil }

// These are the times for which the promotion of a tree puts off routine listings of a pool. The sweep is the more
// urgent one, since it stops orphans.
const (
	sweepPatience      = 10 * time.Second
	propertiesPatience = time.Minute
)
