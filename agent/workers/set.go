package workers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"tarn/agent/conf"
	"tarn/agent/replicate"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

// View is the read-only part of the replicas that are assigned to a host.
type View interface {
	Assignment(replicaID string) *tarnv1.Assignment
	Assignments() []*tarnv1.Assignment
	Report(replicaID string) *tarnv1.ReplicaReport
}

// Set has the assignment and the running worker of each replica. Its supervisor changes it. Safe for concurrent use.
type Set struct {
	layout   conf.Layout
	revision atomic.Uint64 // revision of the applied assignments; 0 before the first

	mu      sync.Mutex
	units   map[string]*unit   // by replica
	leaving map[string][]*unit // by replica: no longer assigned, but still stopping
}

// NewSet returns an empty set.
func NewSet(layout conf.Layout) *Set {
	return &Set{layout: layout, units: map[string]*unit{}, leaving: map[string][]*unit{}}
}

// unit supervises one replica: it holds the assignment and the current worker, which may be restarted.
type unit struct {
	mu         sync.Mutex
	assignment *tarnv1.Assignment
	driver     Driver // nil between restarts
	restart    context.CancelFunc

	stop context.CancelFunc
	done chan struct{}
}

// isLeaving reports whether an unassigned worker is still running for the replica in pool.
func (w *Set) isLeaving(replicaID, pool string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.leaving[replicaID], func(u *unit) bool { return u.current().GetPool() == pool })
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

func (u *unit) enter(d Driver, restart context.CancelFunc) {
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
func (w *Set) Recheck(name string) {
	for _, u := range w.all() {
		u.mu.Lock()
		if u.driver != nil && u.driver.Worker() != nil && strings.HasPrefix(u.driver.Worker().Dataset()+"/", name+"/") {
			u.restart()
		}
		u.mu.Unlock()
	}
}

func (w *Set) all() []*unit {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := make([]*unit, 0, len(w.units))
	for _, u := range w.units {
		all = append(all, u)
	}
	return all
}

// OnPool returns the running workers of a pool.
func (w *Set) OnPool(pool string) (list []*replicate.Worker) {
	for _, as := range w.Assignments() {
		if worker := w.Worker(as.GetReplicaId()); worker != nil && as.GetPool() == pool {
			list = append(list, worker)
		}
	}
	return list
}

// ErrNotHere is returned to a peer that asks for a replica that this host does not have.
var ErrNotHere = errors.New("replica is not on this host")

// Authorize returns the grant under which another host may pull a replica, or an error if it may not.
func (w *Set) Authorize(peerHostID, shareID, replicaID string) (stream.Grant, error) {
	as, d := w.findDriver(replicaID)
	if l, lends := d.(*lender); lends && as.GetShareId() == shareID {
		return l.grant(peerHostID)
	}
	if d != nil && d.Worker() != nil && as.GetShareId() == shareID {
		return d.Worker().Grant(peerHostID)
	}
	return stream.Grant{}, fmt.Errorf("share %s, replica %s: %w", shareID, replicaID, ErrNotHere)
}

// Report returns the current report of a replica's worker. It returns nil if no worker runs, or if the
// worker has not inspected the replica yet.
func (w *Set) Report(replicaID string) *tarnv1.ReplicaReport {
	if _, d := w.findDriver(replicaID); d != nil {
		return d.Report()
	}
	return nil
}

// Worker returns the running worker of a replica, or nil.
func (w *Set) Worker(replicaID string) *replicate.Worker {
	_, worker := w.Find(replicaID)
	return worker
}

// Assignment returns the assignment of a replica, or nil if it is not assigned here.
func (w *Set) Assignment(replicaID string) *tarnv1.Assignment {
	as, _ := w.Find(replicaID)
	return as
}

// Find returns the assignment of a replica and its running worker. Either may be nil.
func (w *Set) Find(replicaID string) (*tarnv1.Assignment, *replicate.Worker) {
	as, d := w.findDriver(replicaID)
	if d == nil {
		return as, nil
	}
	return as, d.Worker()
}

func (w *Set) findDriver(replicaID string) (*tarnv1.Assignment, Driver) {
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
func (w *Set) Assignments() []*tarnv1.Assignment {
	var all []*tarnv1.Assignment
	for _, u := range w.all() {
		all = append(all, u.current())
	}
	return all
}

// MountedAt returns the assignment of the replica at a mountpoint, or nil. The last path element is
// usually the replica's id; otherwise it searches the workers' reports.
func (w *Set) MountedAt(mountpoint string) *tarnv1.Assignment {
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
func (w *Set) Datasets() map[string]bool {
	names := map[string]bool{}
	for _, as := range w.Assignments() {
		names[w.layout.BelowBase(as)] = true
	}
	return names
}

// Tended implements pools.Replicas.
func (w *Set) Tended(dataset string) bool {
	pool, _, _ := strings.Cut(dataset, "/")
	as := w.Assignment(path.Base(dataset))
	return as != nil && w.layout.BelowBase(as) == dataset || w.isLeaving(path.Base(dataset), pool)
}

// Revision implements pools.Replicas.
func (w *Set) Revision() uint64 { return w.revision.Load() }

// DatasetOf returns the dataset of an assigned replica, or "".
func (w *Set) DatasetOf(replicaID string) string {
	if as := w.Assignment(replicaID); as != nil {
		return w.layout.Dataset(as)
	}
	return ""
}

// Callers returns one peer for each host that recovers a share from this one.
func (w *Set) Callers() (all []*tarnv1.Peer) {
	for _, as := range w.Assignments() {
		all = append(all, as.GetPeers()...)
	}
	slices.SortFunc(all, func(a, b *tarnv1.Peer) int { return cmp.Compare(a.GetHostId(), b.GetHostId()) })
	return slices.CompactFunc(all, func(a, b *tarnv1.Peer) bool { return a.GetHostId() == b.GetHostId() })
}

// PoolsOfLocalCopies returns the pools that have only local copies, and so may be away.
func (w *Set) PoolsOfLocalCopies() []string {
	needed := map[string]bool{}
	for _, as := range w.Assignments() {
		needed[as.GetPool()] = needed[as.GetPool()] || !as.GetOffsite().GetLocal()
	}
	maps.DeleteFunc(needed, func(_ string, is bool) bool { return is })
	return slices.Collect(maps.Keys(needed))
}
