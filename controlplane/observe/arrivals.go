package observe

import "time"

// arrival is the first attempt of a new agent to register.
type arrival struct {
	session string
	at      time.Time
}

// Arrives records that an agent asks to be registered. Only the first attempt since the host's last report counts, so
// that an agent which crashes again and again holds up no failover.
func (s *State) Arrives(hostID, session string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, known := s.arrivals[hostID]
	if seen := s.hosts[hostID]; !known || first.session != session && seen != nil && seen.At.After(first.at) {
		s.arrivals[hostID] = arrival{session, now}
	}
}

// Arriving reports whether a host has just started, and has yet to report. After a boot it is let in only when wait,
// which is lease.wait, has passed. An agent that asked while the host still reported is on a clone.
func (s *Snapshot) Arriving(hostID string, wait time.Duration) bool {
	first, known := s.arrivals[hostID]
	seen := s.Hosts[hostID]
	return known && (seen == nil || !seen.At.After(first.at)) && s.Now.Sub(first.at) < wait+2*s.TTL
}

const (
	// steadyRun is how long an agent has to report without a gap until the crashes before it are forgotten.
	steadyRun = 5 * time.Minute
	// crashLoop is more short runs than an upgrade and a reboot cause under a new leader.
	crashLoop = 3
)

// shortRunsBefore returns HostSeen.shortRuns for the report that follows h, which may be nil.
func (h *HostSeen) shortRunsBefore(session string) int {
	switch {
	case h == nil || h.At.Sub(h.BackAt) >= steadyRun:
		return 0
	case h.SessionID == session:
		return h.shortRuns
	}
	return h.shortRuns + 1
}

// KeepsCrashing reports whether a silent host has several times in a row started, reported, and fallen silent soon
// after. Its next start is then no reason to wait for it. h may be nil.
func (h *HostSeen) KeepsCrashing() bool {
	return h != nil && h.At.Sub(h.BackAt) < steadyRun && h.shortRuns+1 >= crashLoop
}
