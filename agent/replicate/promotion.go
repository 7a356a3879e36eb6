package replicate

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Clients wait from the first step of a demotion until the new owner serves the whole tree. This file keeps all other
// work out of that pause.

const (
	// leasePatience is how long a new owner waits for its first lease before it goes on without one.
	leasePatience = 2 * time.Second
	// successorPatience is how long a former owner leaves the new one alone while that does not serve yet. Each
	// further member adds patiencePerMember.
	successorPatience = 10 * time.Second
	patiencePerMember = 300 * time.Millisecond
)

func demotes(a *tarnv1.Assignment) bool {
	return a.GetRole() == tarnv1.Role_ROLE_FENCED && !a.GetSeal()
}

// promotes reports whether the assignment a, following old, ends a promotion with this replica as the owner.
func promotes(a, old *tarnv1.Assignment) bool {
	return a.GetRole() == tarnv1.Role_ROLE_ACTIVE && a.GetMirror() == nil && old.GetOpId() != ""
}

// firstStage returns the stage at which an episode begins.
func firstStage(a, old *tarnv1.Assignment) stage {
	switch {
	case demotes(a):
		return told
	case promotes(a, old):
		return starting
	}
	return outside
}

// isTarget reports whether the replica is the target of a planned promotion.
func (s *state) isTarget() bool { return s.following() && s.a.GetOpId() != "" }

// awaitTurn delays the first step after a promotion's commit, and reports whether it does. A new owner awaits its lease,
// with which it needs fewer steps. A former one awaits the new owner's first head, since its pull would lengthen the pause.
func (w *Worker) awaitTurn() (waits bool) {
	defer func() { w.waitsForTurn.Store(waits) }()
	s, a := &w.s, w.s.a
	if !time.Now().Before(s.turn) {
		s.turn = time.Time{}
		return false
	}
	var come bool
	if s.following() {
		w.followSource()
		_, come = w.sourceHead()
	} else {
		come = w.cfg.Lease.Held(a.GetShareId(), a.GetReplicaId(), a.GetEpoch())
	}
	if come {
		s.turn = time.Time{}
	}
	return !come
}

// AwaitsTurn reports whether the worker is about to follow the commit of a promotion. Any goroutine may call it.
func (w *Worker) AwaitsTurn() bool { return w.waitsForTurn.Load() }

// Moves reports whether the worker's tree is stopping or starting for a promotion. Any goroutine may call it.
func (w *Worker) Moves() bool { return w.AwaitsTurn() || w.cfg.Team.moves() }

// turnPatience returns the limit of awaitTurn for the episode that follows the assignment old.
func (s *state) turnPatience(old *tarnv1.Assignment, members int) time.Duration {
	switch {
	case s.f.ds == nil || !s.f.ds.ReadOnly || s.f.marks.Role == inventory.RolePrimary:
	case promotes(s.a, old):
		return leasePatience
	case demotes(old) && s.following() && !s.isTarget() && s.a.GetSource() != nil:
		return successorPatience + time.Duration(max(0, members-1))*patiencePerMember
	}
	return 0
}

// awaitStart keeps the members of a new owner in step. All are marked before the first one mounts, and all are mounted
// before the first one gets its quotas or exports. It reports whether it has waited, after which the action has to be decided anew. A
// change of the lease or the assignment ends the wait, so that it never delays fencing.
func (w *Worker) awaitStart(ctx context.Context, k kind, lease <-chan struct{}) bool {
	s, ok := map[kind]stage{doMount: mounting, doSetQuotas: exporting, doExport: exporting}[k]
	if !ok {
		return false
	}
	w.cfg.Team.reach(w, s)
	changed, left := w.cfg.Team.awaited(w, s)
	if left <= 0 {
		return false
	}
	select {
	case <-ctx.Done():
	case <-lease:
	case <-w.wake:
	case <-changed:
	case <-time.After(left):
	}
	return true
}

// beforeAction and afterAction keep the members of a demotion in step. All have read their facts before the first one
// stops, and all have stopped before the first one reads again.
func (w *Worker) beforeAction(ctx context.Context, k kind) {
	switch {
	case !demotes(w.s.a):
	case k == doUnexport, k == doUnmount: // a member may have no export
		w.cfg.Team.meet(ctx, w, looked)
	case k == doMark:
		w.cfg.Team.reach(w, measured)
	}
}

func (w *Worker) afterAction(ctx context.Context, k kind) {
	if !slices.Contains(w.s.done, k) { // an action that keeps recurring is no progress
		w.s.done = append(w.s.done, k)
		w.cfg.Team.advance(k)
	}
	switch {
	case !demotes(w.s.a):
	case k == doUnmount:
		w.tellStopped()
		w.report() // the leader's patience counts from it
		w.cfg.Team.meet(ctx, w, unmounted)
	case k == doMark:
		w.marked = inventory.Now()
		w.cfg.Team.meet(ctx, w, marked)
	}
}

// readOwnDataset reads the replica's dataset. After the marks of a demotion, one listing serves all members of a tree
// and its survey.
func (w *Worker) readOwnDataset(ctx context.Context) (zfs.Dataset, error) {
	since := w.marked
	if w.marked = 0; since != 0 && w.s.inTree() {
		tree := w.cfg.Team.listing(w, since, func() (*inventory.View, error) { return w.cfg.Inventory.Only(ctx, w.top()) })
		if d := tree.Named(w.l.dataset()); d != nil && d.Written >= 0 {
			w.stoppedTree.Store(tree)
			own := *d
			own.User = maps.Clone(d.User) // the worker edits its facts
			return own, nil
		}
	}
	return w.cfg.Engine.Dataset(ctx, w.l.dataset())
}

// TakeStoppedTree returns, once, the listing that followed the marks of the present demotion, or nil. Any goroutine may
// call it.
func (w *Worker) TakeStoppedTree() *inventory.View { return w.stoppedTree.Swap(nil) }

func (w *Worker) tellStopped() {
	if w.s.stopped() && w.cfg.Stopped != nil {
		w.cfg.Stopped(w.s.a)
	}
}

// tellTeam ends a round. The team goes on without this member, unless that waits for one that is not blocked, or
// for its first lease.
func (w *Worker) tellTeam() {
	var blocked time.Time
	waits := w.s.starting && !w.s.held && w.refusal == nil
	for k, f := range w.failures {
		switch from := f.since.Add(quietFor); {
		case errors.Is(f.err, datasethome.ErrWaits):
			waits = waits || len(w.cfg.Team.Blocked()) == 0
		case k != doPrune && (blocked.IsZero() || from.Before(blocked)):
			blocked = from
		}
	}
	if w.refusal != nil {
		blocked = w.refusal.since
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if startsEpisode(w.assigned, w.s.a) {
		return
	}
	if w.cfg.Team.block(w.cfg.ReplicaID, blocked); !waits {
		w.cfg.Team.enter(w, outside)
	}
}

// tolerates reports whether a failure is left out of the report. Waiting for other members of an owner's tree is no
// error while they advance.
func (w *Worker) tolerates(f *failure) bool {
	owner := w.s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE || demotes(w.s.a)
	return f.tolerated() || owner && errors.Is(f.err, datasethome.ErrWaits) && len(w.cfg.Team.Blocked()) == 0 && w.cfg.Team.Stalled(f.since) < MemberPatience
}

// inPause reports whether retention would keep clients waiting. A target that cannot receive may need its room.
func (w *Worker) inPause() bool {
	return w.s.starting || w.s.isTarget() && w.failures[doPull] == nil
}

// checkedOp returns ReplicaReport.checked_op_id. A final snapshot that was received proves the same as the checks.
func (w *Worker) checkedOp() string {
	s := &w.s
	checked := s.headIsFinal() && w.ready() && !w.compare && !s.pulling && s.caughtUp && !s.props.asked.Before(s.begun)
	if s.isTarget() && (checked || naming.IsFinal(s.head().Name, s.a.GetEpoch())) {
		return s.a.GetOpId()
	}
	return ""
}

// lastToSend returns stream.Grant.Until. A promotion and a recovery wait until the target's newest snapshot is the head
// that this replica reports, whichever snapshots another tool takes.
func (s *state) lastToSend() zfs.GUID {
	if s.inRecovery() || demotes(s.a) && s.stopped() && s.final() {
		return s.head().GUID
	}
	return 0
}
