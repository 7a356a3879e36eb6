package observe

import "github.com/google/btree"

// replicaTable holds the last report on each replica, in a copy-on-write B-tree that is cloned in
// constant time.
type replicaTable struct{ tree *btree.BTreeG[replicaRow] }

type replicaRow struct {
	id   string
	seen *ReplicaSeen
}

func newReplicaTable() replicaTable {
	return replicaTable{btree.NewG(16, func(a, b replicaRow) bool { return a.id < b.id })}
}

// get returns the last report on a replica, or nil.
func (t replicaTable) get(id string) *ReplicaSeen {
	row, _ := t.tree.Get(replicaRow{id: id})
	return row.seen
}

// note replaces the report on a replica; nil forgets it. The caller has the lock.
func (s *State) note(id string, seen *ReplicaSeen) {
	var old replicaRow
	if seen == nil {
		old, _ = s.replicas.tree.Delete(replicaRow{id: id})
		delete(s.news, id)
	} else {
		old, _ = s.replicas.tree.ReplaceOrInsert(replicaRow{id, seen})
		s.news[id] = struct{}{}
	}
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
