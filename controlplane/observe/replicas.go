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

func (t replicaTable) on(hostID string) (rows []replicaRow) {
	t.tree.Ascend(func(row replicaRow) bool {
		if row.seen.HostID == hostID {
			rows = append(rows, row)
		}
		return true
	})
	return rows
}

// note replaces the report on a replica; nil forgets it. The caller has the lock.
func (s *State) note(id string, seen *ReplicaSeen) {
	if seen == nil {
		s.replicas.tree.Delete(replicaRow{id: id})
		delete(s.news, id)
		return
	}
	s.replicas.tree.ReplaceOrInsert(replicaRow{id, seen})
	s.news[id] = struct{}{}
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
