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
	// make builds the driver of an assignment; it starts nothing.
	make(*tarnv1.Assignment) (driver, error)
	refused(*tarnv1.Assignment, error) // make has failed
	failed()                           // a worker has stopped unexpectedly
	left(*tarnv1.Assignment)           // the assignment was removed, and its worker has stopped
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

type worker = replicate.Worker

// Worker implements driver.
func (d plainDriver) Worker() *replicate.Worker { return d.worker }

// workers keeps one replicate.Worker running per assigned replica. Safe for concurrent use, except
// that only one goroutine may call apply.
type workers struct {
	factory factory // set before begin
	cfg     Config
	changed signal // the assignments or the running workers have changed
	log     *slog.Logger
	// regrouped says that the assignments, or the report of a group's share, have changed.
	regrouped signal
	// reassigned says that the assignments have changed.
	reassigned signal

	revision atomic.Uint64 // revision of the applied assignments; 0 before the first

	mu      sync.Mutex
	base    context.Context    // parent context of all workers, set by begin
	units   map[string]*unit   // by replica
	leaving map[string][]*unit // by replica: no longer assigned, but still stopping
	group   sync.WaitGroup
}

func newWorkers(cfg Config) *workers {
	return &workers{
		cfg: cfg, changed: make(signal, 1), regrouped: make(signal, 1), reassigned: make(signal, 1), log: cfg.Logger, units: map[string]*unit{}, leaving: map[string][]*unit{},
	}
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

// begin sets the context of all workers. It must be called before apply.
func (w *workers) begin(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.base = ctx
}

// wait blocks until all workers have stopped, which they do when the context given to begin ends.
// apply must not be called during or after wait.
func (w *workers) wait() {
	w.group.Wait()
}

// apply starts, updates and stops workers so that exactly the assigned ones run. It does not wait for
// them, since a worker may take minutes to stop. It must receive every change, in order.
func (w *workers) apply(change assigned.Change) {
	if change.Whole {
		change.Before = w.assignments()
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
	w.regrouped.send()
	w.reassigned.send()
	w.changed.send()
}

// launch starts a unit for a replica. Its worker starts only after all earlier units of the same
// replica have stopped. The caller holds w.mu.
func (w *workers) launch(a *tarnv1.Assignment) *unit {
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
func (w *workers) leave(u *unit) {
	a := u.current()
	w.mu.Lock()
	rest := slices.DeleteFunc(w.leaving[a.GetReplicaId()], func(l *unit) bool { return l == u })
	over := len(rest) < len(w.leaving[a.GetReplicaId()])
	if w.leaving[a.GetReplicaId()] = rest; len(rest) == 0 {
		delete(w.leaving, a.GetReplicaId())
	}
	w.mu.Unlock()
	if over {
		w.factory.left(a)
		w.changed.send()
	}
}

// isLeaving reports whether an unassigned worker is still running for the replica in pool.
func (w *workers) isLeaving(replicaID, pool string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.leaving[replicaID], func(u *unit) bool { return u.current().GetPool() == pool })
}

// live runs the unit's worker until ctx ends. It replaces the worker when that fails (with backoff) or
// when recheck asks for it. A panic is not recovered, and ends the agent.
func (w *workers) live(ctx context.Context, u *unit) {
	for failures := 0; ctx.Err() == nil; {
		driver, err := w.factory.make(u.current())
		if err != nil {
			w.factory.refused(u.current(), err)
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
			w.factory.failed()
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

// recheck restarts the workers of the named dataset and of its descendants, which discards their
// cached state. Call it after the datasets were changed from outside the workers.
func (w *workers) recheck(name string) {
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
	for _, as := range w.assignments() {
		if worker := w.worker(as.GetReplicaId()); worker != nil && as.GetPool() == pool {
			list = append(list, worker)
		}
	}
	return list
}

// errNotHere is returned to a peer that asks for a replica that this host does not have.
var errNotHere = errors.New("replica is not on this host")

// authorize returns the grant under which another host may pull a replica, or an error if it may not.
func (w *workers) authorize(peerHostID, shareID, replicaID string) (stream.Grant, error) {
	as, d := w.findDriver(replicaID)
	if l, lends := d.(*lender); lends && as.GetShareId() == shareID {
		return l.grant(peerHostID)
	}
	if d != nil && d.Worker() != nil && as.GetShareId() == shareID {
		return d.Worker().Grant(peerHostID)
	}
	return stream.Grant{}, fmt.Errorf("share %s, replica %s: %w", shareID, replicaID, errNotHere)
}

// report returns the current report of a replica's worker. It returns nil if no worker runs, or if the
// worker has not inspected the replica yet.
func (w *workers) report(replicaID string) *tarnv1.ReplicaReport {
	if _, d := w.findDriver(replicaID); d != nil {
		return d.Report()
	}
	return nil
}

// worker returns the running worker of a replica, or nil.
func (w *workers) worker(replicaID string) *replicate.Worker {
	_, worker := w.find(replicaID)
	return worker
}

// assignment returns the assignment of a replica, or nil if it is not assigned here.
func (w *workers) assignment(replicaID string) *tarnv1.Assignment {
	as, _ := w.find(replicaID)
	return as
}

func (w *workers) find(replicaID string) (*tarnv1.Assignment, *replicate.Worker) {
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

// assignments returns the current assignments of all replicas.
func (w *workers) assignments() []*tarnv1.Assignment {
	var all []*tarnv1.Assignment
	for _, u := range w.all() {
		all = append(all, u.current())
	}
	return all
}

// mountedAt returns the assignment of the replica at a mountpoint, or nil. The last path element is
// usually the replica's id; otherwise it searches the workers' reports.
func (w *workers) mountedAt(mountpoint string) *tarnv1.Assignment {
	if as := w.assignment(filepath.Base(mountpoint)); as != nil {
		return as
	}
	for _, as := range w.assignments() {
		if w.report(as.GetReplicaId()).GetMountpoint() == mountpoint {
			return as
		}
	}
	return nil
}

// exporting reports whether any share is exported through the host's main NFS server.
func (w *workers) exporting() bool {
	return slices.ContainsFunc(w.assignments(), func(as *tarnv1.Assignment) bool {
		return w.exportedByHost(w.report(as.GetReplicaId()))
	})
}

// exportedByHost reports whether the host's main NFS server exports the replica. A replica in a share
// network is exported by its share server instead, and that of a writable share by its engine.
func (w *workers) exportedByHost(r *tarnv1.ReplicaReport) bool {
	return len(r.GetExports()) > 0 && r.GetMirror() == nil && w.assignment(r.GetReplicaId()).GetExports().GetShareServer() == nil
}

// Datasets implements pools.Replicas.
func (w *workers) Datasets() map[string]bool {
	names := map[string]bool{}
	for _, as := range w.assignments() {
		names[w.cfg.BelowBase(as)] = true
	}
	return names
}

// Tended implements pools.Replicas.
func (w *workers) Tended(dataset string) bool {
	pool, _, _ := strings.Cut(dataset, "/")
	as := w.assignment(path.Base(dataset))
	return as != nil && w.cfg.BelowBase(as) == dataset || w.isLeaving(path.Base(dataset), pool)
}

// Revision implements pools.Replicas.
func (w *workers) Revision() uint64 { return w.revision.Load() }
