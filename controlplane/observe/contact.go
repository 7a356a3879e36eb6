package observe

import (
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Contact holds the last reports on one replica and its host. Unlike a Snapshot, its cost does not
// grow with the cluster.
type Contact struct {
	// Since is when this leadership began.
	Since               time.Time
	TTL, ReportInterval time.Duration
	// Host and Replica are nil until a report on them has arrived.
	Host    *HostSeen
	Replica *ReplicaSeen
}

// Contact returns the last reports on r and on its host.
func (s *State) Contact(r *tarnv1.Replica) Contact {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := Contact{Since: s.since, TTL: s.cfg.TTL, ReportInterval: s.cfg.ReportInterval, Host: s.hosts[r.GetHostId()]}
	if seen := s.seen(r.GetId()); seen != nil && seen.HostID == r.GetHostId() {
		c.Replica = seen
	}
	return c
}

// TTL returns how long a host may be silent before it counts as missed.
func (s *State) TTL() time.Duration { return s.cfg.TTL }

// Host returns the last report of a host.
func (s *State) Host(hostID string) (*HostSeen, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, ok := s.hosts[hostID]
	return h, ok
}
