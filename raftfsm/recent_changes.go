package raftfsm

import (
	"slices"
	"sync/atomic"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Change identifies a record that a log entry has stored or removed.
type Change struct {
	Index uint64
	At    time.Time
	Kind  Kind
	ID    string
	// ShareID is the share that the record belongs to; for a share, its own id.
	ShareID string
	// ProjectID is empty for hosts.
	ProjectID string
}

// Kind is the type of record in a Change.
type Kind string

// The kinds of records whose changes are tracked.
const (
	KindShare    Kind = "share"
	KindReplica  Kind = "replica"
	KindSnapshot Kind = "snapshot"
	KindMessage  Kind = "message"
	KindHost     Kind = "host"
)

// maxChanges is the minimum number of recent changes that a node retains.
const maxChanges = 4096

// recentChanges holds the newest changes. It is local to each node and not part of the replicated
// state. Apply is the only writer; readers need no lock.
type recentChanges struct{ told atomic.Pointer[changeList] }

// changeList holds changes, oldest first. Its elements are never modified: new changes are appended
// beyond its length.
type changeList struct {
	list []Change
	// since is the index after which no change is missing.
	since uint64
}

func newRecentChanges(since uint64) *recentChanges {
	r := &recentChanges{}
	r.told.Store(&changeList{since: since})
	return r
}

func (r *recentChanges) add(list []Change) {
	next := *r.told.Load()
	next.list = append(next.list, list...)
	if over := len(next.list) - maxChanges; over >= maxChanges { // rarely reached, because it copies the list
		next.since = next.list[over-1].Index
		next.list = slices.Clone(next.list[over:])
	}
	r.told.Store(&next)
}

// Changes returns the changes after an index, oldest first. complete is false if some of them have
// been discarded.
func (v *View) Changes(after uint64) (list []Change, complete bool) {
	r := v.recent.told.Load()
	from, _ := slices.BinarySearchFunc(r.list, after, upTo)
	to, _ := slices.BinarySearchFunc(r.list, v.Index(), upTo)
	// after may come from a node that is ahead of this one.
	return slices.Clone(r.list[min(from, to):to]), after >= r.since
}

func upTo(c Change, index uint64) int {
	if c.Index <= index {
		return -1
	}
	return 1
}

// note records a change, except while a snapshot is being restored.
func (tx *txn) note(kind Kind, id, shareID, projectID string) {
	if tx.touchedShares == nil {
		return
	}
	tx.changes = append(tx.changes, Change{Index: tx.s.index, At: tx.s.lastTime, Kind: kind, ID: id, ShareID: shareID, ProjectID: projectID})
}

// noteReplica records a change of a replica and of its share, whose status may depend on it.
func (tx *txn) noteReplica(r *tarnv1.Replica) {
	tx.note(KindReplica, r.GetId(), r.GetShareId(), r.GetProjectId())
	tx.note(KindShare, r.GetShareId(), r.GetShareId(), r.GetProjectId())
}

// noteInstance records a change of the instance's snapshot, whose status may depend on it.
func (tx *txn) noteInstance(i *tarnv1.SnapshotInstance) {
	if snap, ok := tx.s.Snapshot(i.GetSnapshotId()); ok {
		tx.note(KindSnapshot, snap.GetId(), snap.GetShareId(), snap.GetProjectId())
	}
}

// noteUnfinished records a change of each snapshot whose instance on r is not available. Their status
// depends on countsForSnapshots(r).
func (tx *txn) noteUnfinished(r *tarnv1.Replica) {
	for i := range tx.s.instancesOn(r.GetId()) {
		if i.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			tx.noteInstance(i)
		}
	}
}
