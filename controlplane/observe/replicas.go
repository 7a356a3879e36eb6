package observe

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/google/btree"
)

// replicaTable holds the last report on each replica, in a copy-on-write B-tree that is cloned in
// constant time.
type replicaTable struct {
	tree *btree.BTreeG[replicaRow]
	// found has results of get. The checks of one share ask for the same few reports again and again.
	found *foundReports
}

type foundReports [32]atomic.Pointer[ReplicaSeen]

func (f *foundReports) slotOf(row replicaRow) *atomic.Pointer[ReplicaSeen] {
	return &f[row.hash%uint64(len(f))]
}

type replicaRow struct {
	// hash orders the rows. Comparing ids would cost a cache miss for each row that a search passes.
	hash uint64
	id   string
	seen *ReplicaSeen
}

var rowSeed = maphash.MakeSeed()

func newRow(id string, seen *ReplicaSeen) replicaRow {
	return replicaRow{maphash.String(rowSeed, id), id, seen}
}

func newReplicaTable() replicaTable {
	less := func(a, b replicaRow) bool { return a.hash < b.hash || a.hash == b.hash && a.id < b.id }
	return replicaTable{btree.NewG(16, less), &foundReports{}}
}

func (t replicaTable) clone() replicaTable { return replicaTable{t.tree.Clone(), &foundReports{}} }

// get returns the last report on a replica, or nil. If its host has since said that the replica is unchanged, the
// report counts as having arrived again then.
func (t replicaTable) get(id string, hosts map[string]*HostSeen) *ReplicaSeen {
	key := newRow(id, nil)
	slot := t.found.slotOf(key)
	if seen := slot.Load(); seen != nil && seen.Report.GetReplicaId() == id {
		return seen
	}
	row, found := t.tree.Get(key)
	if !found {
		return nil
	}
	seen := row.seen
	if h := hosts[seen.HostID]; h != nil && !seen.Stale && h.confirmed.After(seen.At) {
		seen = seen.repeated(h.confirmed, h.confirmedAge)
	}
	slot.Store(seen)
	return seen
}

// repeated returns the result of newSeen for the same report at a later time.
func (r ReplicaSeen) repeated(at time.Time, age time.Duration) *ReplicaSeen {
	if r.At = at; r.Report.GetLag() != nil {
		r.lagAt, r.lagAge, r.equalAt = at, age, at.Add(-r.lag)
	} else if r.Report.GetWritable() {
		r.equalAt = at
	}
	return &r
}

// seen returns the last report on a replica, or nil. The caller has the lock.
func (s *State) seen(id string) *ReplicaSeen { return s.replicas.get(id, s.hosts) }

// note replaces the report on a replica; nil forgets it. The caller has the lock.
func (s *State) note(id string, seen *ReplicaSeen) {
	var old replicaRow
	row := newRow(id, seen)
	s.replicas.found.slotOf(row).Store(nil)
	if seen == nil {
		old, _ = s.replicas.tree.Delete(row)
		delete(s.news, id)
	} else {
		old, _ = s.replicas.tree.ReplaceOrInsert(row)
		s.news[id] = struct{}{}
	}
	s.unsampled[id] = struct{}{}
	switch {
	case old.seen != nil && seen != nil && old.seen.HostID == seen.HostID:
		return
	case old.seen != nil:
		delete(s.onHost[old.seen.HostID], id)
	}
	if seen != nil {
		if s.onHost[seen.HostID] == nil {
			s.onHost[seen.HostID] = map[string]struct{}{}
		}
		s.onHost[seen.HostID][id] = struct{}{}
	}
}

// TakeNews returns the ids of the replicas with a new report since the previous call. Only one
// goroutine may use it, and must take its Snapshot afterwards.
func (s *State) TakeNews() map[string]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := s.news
	s.news = map[string]struct{}{}
	return news
}

// TakeUnsampled is TakeNews for the lag history. It includes the replicas that their hosts no longer name.
func (s *State) TakeUnsampled() map[string]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	news := s.unsampled
	s.unsampled = map[string]struct{}{}
	return news
}
