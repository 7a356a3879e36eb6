package observe

import "time"

// A turn lasts for a part of the TTL. With the default times, a leader takes the full reports of up to 1,000 hosts and
// 10,000 replicas in a second.
const (
	hostsPerTTL    = 10_000
	replicasPerTTL = 100_000
)

// turns spreads the full reports that a new leader needs of all hosts.
type turns struct {
	byHost map[string]time.Time
	next   time.Time
}

// Turn returns how long a host with that many replicas has to wait with the full report that Report has asked for.
func (s *State) Turn(hostID string, replicas int, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &s.turns
	at, hadOne := t.byHost[hostID]
	if at.After(now) {
		return at.Sub(now)
	}
	at = later(t.next, now)
	t.byHost[hostID], t.next = at, at.Add(max(s.cfg.TTL/hostsPerTTL, s.cfg.TTL/replicasPerTTL*time.Duration(replicas)))
	if h := s.hosts[hostID]; h != nil && !hadOne {
		patient := *h
		patient.queued = max(0, at.Sub(now)-s.cfg.TTL)
		s.hosts[hostID] = &patient
	}
	return at.Sub(now)
}

// AwaitsTurn reports whether a living host's replicas are unknown only because its first full report to this leader is
// still to come. Decisions that would take them for missing have to wait. That ends after the time for three turns.
func (h *HostSeen) AwaitsTurn(now time.Time, ttl time.Duration) bool {
	return h != nil && h.abridges && !h.Full && now.Sub(h.At) <= ttl && now.Sub(h.BackAt) <= 3*(ttl+h.queued)
}
