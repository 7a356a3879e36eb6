package workers

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"tarn/agent/assignments"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Supervisor keeps one worker running for each assigned replica. Only one goroutine may call Apply.
type Supervisor struct {
	*Set
	factory           Factory
	assigned, stopped func()
	log               *slog.Logger
	base              context.Context // the parent of the workers' contexts
	group             sync.WaitGroup
}

// NewSupervisor calls assigned after each change of the assignments, and stopped when an unassigned worker has ended.
func NewSupervisor(set *Set, f Factory, assigned, stopped func(), log *slog.Logger) *Supervisor {
	return &Supervisor{Set: set, factory: f, assigned: assigned, stopped: stopped, log: log}
}

// Begin sets the context of all workers. It must be called before Apply.
func (w *Supervisor) Begin(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.base = ctx
}

// Wait blocks until all workers have stopped, which they do when the context given to Begin ends.
// Apply must not be called during or after Wait.
func (w *Supervisor) Wait() {
	w.group.Wait()
}

// Apply starts, updates and stops workers so that exactly the assigned ones run. It does not wait for
// them, since a worker may take minutes to stop. It must receive every change, in order.
func (w *Supervisor) Apply(change assignments.Change) {
	if change.Whole {
		change.Before = w.Assignments()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	datasets := make(map[string]string, len(change.After))
	for _, a := range change.After {
		datasets[a.GetReplicaId()] = w.layout.Dataset(a)
	}
	for _, a := range change.Before {
		id, u := a.GetReplicaId(), w.units[a.GetReplicaId()]
		// A replica that was renamed, or moved to another pool of this host, needs a new worker.
		if u != nil && datasets[id] != w.layout.Dataset(a) {
			w.leaving[id] = append(w.leaving[id], u)
			delete(w.units, id)
			u.stop()
		}
	}
	for _, a := range change.After {
		if u, ok := w.units[a.GetReplicaId()]; ok {
			u.assign(a)
		} else {
			w.units[a.GetReplicaId()] = w.launch(a)
		}
	}
	w.revision.Store(change.Revision)
	w.assigned()
}

// launch starts a unit for a replica. Its worker starts only after all earlier units of the same
// replica have stopped. The caller holds w.mu.
func (w *Supervisor) launch(a *tarnv1.Assignment) *unit {
	ctx, stop := context.WithCancel(w.base)
	u := &unit{assignment: a, stop: stop, done: make(chan struct{}), restart: func() {}}
	earlier := slices.Clone(w.leaving[a.GetReplicaId()])
	w.group.Go(func() {
		defer close(u.done)
		defer stop()
		for _, e := range earlier {
			<-e.done
		}
		w.live(ctx, u)
		w.leave(u)
	})
	return u
}

// leave is called when a unit has stopped. If the unit is no longer assigned, it forgets the unit and
// notifies the factory.
func (w *Supervisor) leave(u *unit) {
	a := u.current()
	w.mu.Lock()
	rest := slices.DeleteFunc(w.leaving[a.GetReplicaId()], func(l *unit) bool { return l == u })
	over := len(rest) < len(w.leaving[a.GetReplicaId()])
	if w.leaving[a.GetReplicaId()] = rest; len(rest) == 0 {
		delete(w.leaving, a.GetReplicaId())
	}
	w.mu.Unlock()
	if over {
		w.factory.Left(a)
		w.stopped()
	}
}

// live runs the unit's worker until ctx ends. It replaces the worker when that fails (with backoff) or
// when Recheck asks for it. A panic is not recovered, and ends the agent.
func (w *Supervisor) live(ctx context.Context, u *unit) {
	for failures := 0; ctx.Err() == nil; {
		driver, err := w.factory.Make(u.current())
		if err != nil {
			w.factory.Refused(u.current(), err)
			w.log.Log(ctx, levelOfRefusal(u.current(), err), "assignment cannot be followed", "replica", u.current().GetReplicaId(), "err", err)
			if loop.Backoff(ctx, failures) != nil {
				return
			}
			failures++
			continue
		}
		restarted, cancel := context.WithCancel(ctx)
		u.enter(driver, cancel)
		err = driver.Run(restarted)
		u.leave()
		asked := restarted.Err() != nil
		cancel()
		if ctx.Err() != nil {
			return
		}
		if !asked {
			w.factory.Failed()
			w.log.Error("worker ended; starting it again", "replica", u.current().GetReplicaId(), "err", err)
			_ = loop.Backoff(ctx, failures)
			failures++
		}
	}
}

// levelOfRefusal returns the level at which the reason is logged why a replica gets no worker. A disk may be away.
func levelOfRefusal(a *tarnv1.Assignment, err error) slog.Level {
	if errors.Is(err, zfs.ErrPoolUnavailable) && (a.GetOffsite() != nil || a.GetRole() == tarnv1.Role_ROLE_DELETING) {
		return slog.LevelDebug
	}
	return slog.LevelError
}
