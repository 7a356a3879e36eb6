package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"tarn/agent/assigned"
	"tarn/agent/replicate"
	"tarn/agent/stream"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// factory creates workers, and is notified of their failures and their end.
type factory interface {
	// Make builds the driver of an assignment; it starts nothing.
	Make(*tarnv1.Assignment) (driver, error)
	Refused(*tarnv1.Assignment, error) // Make has failed
	Failed()                           // a worker has stopped unexpectedly
	Left(*tarnv1.Assignment)           // the assignment was removed, and its worker has stopped
}

// driver runs a replica: its worker alone, a mirror.Replica around the worker, or a lender, which has no worker.
type driver interface {
	Run(context.Context) error
	Assign(*tarnv1.Assignment)
	Report() *tarnv1.ReplicaReport
	Worker() *replicate.Worker
}

// plainDriver drives a replica by its worker alone.
type plainDriver struct{ *worker }

// plain returns the driver of a replica that needs only its worker.
func plain(w *replicate.Worker) driver { return plainDriver{w} }

type worker = replicate.Worker

// Worker implements driver.
func (d plainDriver) Worker() *replicate.Worker { return d.worker }

// View is the read-only part of the replicas that are assigned to a host.
type View interface {
	Assignment(replicaID string) *tarnv1.Assignment
	Assignments() []*tarnv1.Assignment
	Report(replicaID string) *tarnv1.ReplicaReport
}

// workers has the assignment and the running worker of each replica. Its supervisor changes it. Safe for concurrent use.
type workers struct {
	cfg      Config
	revision atomic.Uint64 // revision of the applied assignments; 0 before the first

	mu      sync.Mutex
	units   map[string]*unit   // by replica
	leaving map[string][]*unit // by replica: no longer assigned, but still stopping
}

// newWorkers returns an empty set.
func newWorkers(cfg Config) *workers {
	return &workers{cfg: cfg, units: map[string]*unit{}, leaving: map[string][]*unit{}}
}

// supervisor keeps one worker running for each assigned replica. Only one goroutine may call Apply.
type supervisor struct {
	*workers
	factory           factory
	assigned, stopped func()
	log               *slog.Logger
	base              context.Context // the parent of the workers' contexts
	group             sync.WaitGroup
}

// newSupervisor calls assigned after each change of the assignments, and stopped when an unassigned worker has ended.
func newSupervisor(set *workers, f factory, assigned, stopped func()) *supervisor {
	return &supervisor{workers: set, factory: f, assigned: assigned, stopped: stopped, log: set.cfg.Logger}
}

// unit supervises one replica: it holds the assignment and the current worker, which may be restarted.
type unit struct {
	mu         sync.Mutex
	assignment *tarnv1.Assignment
	driver     driver // nil between restarts
	restart    context.CancelFunc

	stop context.CancelFunc
	done chan struct{}
}

// begin sets the context of all workers. It must be called before Apply.
func (w *supervisor) begin(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.base = ctx
}

// wait blocks until all workers have stopped, which they do when the context given to Begin ends.
// Apply must not be called during or after Wait.
func (w *supervisor) wait() {
	w.group.Wait()
}

// apply starts, updates and stops workers so that exactly the assigned ones run. It does not wait for
// them, since a worker may take minutes to stop. It must receive every change, in order.
func (w *supervisor) apply(change assigned.Change) {
	if change.Whole {
		change.Before = w.Assignments()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	datasets := make(map[string]string, len(change.After))
	for _, a := range change.After {
		datasets[a.GetReplicaId()] = w.cfg.Dataset(a)
	}
	for _, a := range change.Before {
		id, u := a.GetReplicaId(), w.units[a.GetReplicaId()]
		// A replica that was renamed, or moved to another pool of this host, needs a new worker.
		if u != nil && datasets[id] != w.cfg.Dataset(a) {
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
func (w *supervisor) launch(a *tarnv1.Assignment) *unit {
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
func (w *supervisor) leave(u *unit) {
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

// isLeaving reports whether an unassigned worker is still running for the replica in pool.
func (w *workers) isLeaving(replicaID, pool string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.leaving[replicaID], func(u *unit) bool { return u.current().GetPool() == pool })
}

// live runs the unit's worker until ctx ends. It replaces the worker when that fails (with backoff) or
// when Recheck asks for it. A panic is not recovered, and ends the agent.
func (w *supervisor) live(ctx context.Context, u *unit) {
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

func (u *unit) assign(a *tarnv1.Assignment) {
	u.mu.Lock()
	defer u.mu.Unlock()
	same := u.assignment == a || proto.Equal(u.assignment, a)
	u.assignment = a // even if equal: later changes reuse this pointer, which saves the deep comparison
	if !same && u.driver != nil {
		u.driver.Assign(u.assignment)
	}
}

func (u *unit) current() *tarnv1.Assignment {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.assignment
}

func (u *unit) enter(d driver, restart context.CancelFunc) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.driver, u.restart = d, restart
	d.Assign(u.assignment)
}

func (u *unit) leave() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.driver, u.restart = nil, func() {}
}

// Recheck restarts the workers of the named dataset and of its descendants, which discards their
// cached state. Call it after the datasets were changed from outside the workers.
func (w *workers) Recheck(name string) {
	for _, u := range w.all() {
		u.mu.Lock()
		if u.driver != nil && u.driver.Worker() != nil && strings.HasPrefix(u.driver.Worker().Dataset()+"/", name+"/") {
			u.restart()
		}
		u.mu.Unlock()
	}
}

func (w *workers) all() []*unit {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := make([]*unit, 0, len(w.units))
	for _, u := range w.units {
		all = append(all, u)
	}
	return all
}

// on returns the running workers of a pool.
func (w *workers) on(pool string) (list []*replicate.Worker) {
	for _, as := range w.Assignments() {
		if worker := w.Worker(as.GetReplicaId()); worker != nil && as.GetPool() == pool {
			list = append(list, worker)
		}
	}
	return list
}

// errNotHere is returned to a peer that asks for a replica that this host does not have.
var errNotHere = errors.New("replica is not on this host")

// Authorize returns the grant under which another host may pull a replica, or an error if it may not.
func (w *workers) Authorize(peerHostID, shareID, replicaID string) (stream.Grant, error) {
	as, d := w.findDriver(replicaID)
	if l, lends := d.(*lender); lends && as.GetShareId() == shareID {
		return l.grant(peerHostID)
	}
	if d != nil && d.Worker() != nil && as.GetShareId() == shareID {
		return d.Worker().Grant(peerHostID)
	}
	return stream.Grant{}, fmt.Errorf("share %s, replica %s: %w", shareID, replicaID, errNotHere)
}

// Report returns the current report of a replica's worker. It returns nil if no worker runs, or if the
// worker has not inspected the replica yet.
func (w *workers) Report(replicaID string) *tarnv1.ReplicaReport {
	if _, d := w.findDriver(replicaID); d != nil {
		return d.Report()
	}
	return nil
}

// Worker returns the running worker of a replica, or nil.
func (w *workers) Worker(replicaID string) *replicate.Worker {
	_, worker := w.Find(replicaID)
	return worker
}

// Assignment returns the assignment of a replica, or nil if it is not assigned here.
func (w *workers) Assignment(replicaID string) *tarnv1.Assignment {
	as, _ := w.Find(replicaID)
	return as
}

// Find returns the assignment of a replica and its running worker. Either may be nil.
func (w *workers) Find(replicaID string) (*tarnv1.Assignment, *replicate.Worker) {
	as, d := w.findDriver(replicaID)
	if d == nil {
		return as, nil
	}
	return as, d.Worker()
}

func (w *workers) findDriver(replicaID string) (*tarnv1.Assignment, driver) {
	w.mu.Lock()
	u := w.units[replicaID]
	w.mu.Unlock()
	if u == nil {
		return nil, nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.assignment, u.driver
}

// Assignments returns the current assignments of all replicas.
func (w *workers) Assignments() []*tarnv1.Assignment {
	var all []*tarnv1.Assignment
	for _, u := range w.all() {
		all = append(all, u.current())
	}
	return all
}

// MountedAt returns the assignment of the replica at a mountpoint, or nil. The last path element is
// usually the replica's id; otherwise it searches the workers' reports.
func (w *workers) MountedAt(mountpoint string) *tarnv1.Assignment {
	if as := w.Assignment(filepath.Base(mountpoint)); as != nil {
		return as
	}
	for _, as := range w.Assignments() {
		if w.Report(as.GetReplicaId()).GetMountpoint() == mountpoint {
			return as
		}
	}
	return nil
}

// Datasets implements pools.Replicas.
func (w *workers) Datasets() map[string]bool {
	names := map[string]bool{}
	for _, as := range w.Assignments() {
		names[w.cfg.BelowBase(as)] = true
	}
	return names
}

// Tended implements pools.Replicas.
func (w *workers) Tended(dataset string) bool {
	pool, _, _ := strings.Cut(dataset, "/")
	as := w.Assignment(path.Base(dataset))
	return as != nil && w.cfg.BelowBase(as) == dataset || w.isLeaving(path.Base(dataset), pool)
}

// Revision implements pools.Replicas.
func (w *workers) Revision() uint64 { return w.revision.Load() }
