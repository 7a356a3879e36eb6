package observe

import (
	"hash/maphash"
	"time"

	"github.com/google/btree"
)

// replicaTable holds the last report on each replica, in a copy-on-write B-tree that is cloned in
// constant time.
type replicaTable struct{ tree *btree.BTreeG[replicaRow] }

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
	return replicaTable{btree.NewG(16, func(a, b replicaRow) bool { return a.hash < b.hash || a.hash == b.hash && a.id < b.id })}
}

// get returns the last report on a replica, or nil. If its host has since said that the replica is unchanged, the
// report counts as having arrived again then.
func (t replicaTable) get(id string, hosts map[string]*HostSeen) *ReplicaSeen {
	row, found := t.tree.Get(newRow(id, nil))
	if !found {
		return nil
	}
	if h := hosts[row.seen.HostID]; h != nil && !row.seen.Stale && h.confirmed.After(row.seen.At) {
		return row.seen.repeated(h.confirmed, h.confirmedAge)
	}
	return row.seen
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
	if seen == nil {
		old, _ = s.replicas.tree.Delete(newRow(id, nil))
		delete(s.news, id)
	} else {
		old, _ = s.replicas.tree.ReplaceOrInsert(newRow(id, seen))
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
