package observe

import (
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Contact is what the leader last heard of one replica and of its host. It costs the same in a
// cluster of any size, unlike a Snapshot.
type Contact struct {
	// Since is when this leadership began.
	Since               time.Time
	TTL, ReportInterval time.Duration
	// Host and Replica are nil while nothing was heard of them.
	Host    *HostSeen
	Replica *ReplicaSeen
}

// Contact returns what was last heard of r and of the host that r is on.
func (s *State) Contact(r *tarnv1.Replica) Contact {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := Contact{Since: s.since, TTL: s.cfg.TTL, ReportInterval: s.cfg.ReportInterval, Host: s.hosts[r.GetHostId()]}
	if seen := s.replicas.get(r.GetId()); seen != nil && seen.HostID == r.GetHostId() {
		c.Replica = seen
	}
	return c
}
