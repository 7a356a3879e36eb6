package observe

import "time"

// turnsPerTTL puts the turns 10 ms apart with the default times.
const turnsPerTTL = 1000

// turns spreads the full reports that a new leader needs of all hosts.
type turns struct {
	byHost map[string]time.Time
	next   time.Time
}

// Turn returns how long a host has to wait with the full report that Report has asked for. That is less than the TTL.
func (s *State) Turn(hostID string, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &s.turns
	if !t.byHost[hostID].After(now) {
		at := later(t.next, now)
		t.byHost[hostID], t.next = now.Add(at.Sub(now)%s.cfg.TTL), at.Add(s.cfg.TTL/turnsPerTTL)
	}
	return t.byHost[hostID].Sub(now)
}

// AwaitsTurn reports whether a living host's replicas are unknown only because its first full report to this leader is
// still to come. Decisions that would take them for missing have to wait. That ends after the time for three turns.
func (h *HostSeen) AwaitsTurn(now time.Time, ttl time.Duration) bool {
	return h != nil && h.abridges && !h.Full && now.Sub(h.At) <= ttl && now.Sub(h.BackAt) <= 3*ttl
}
