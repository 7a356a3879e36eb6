package observe

import "time"

// pass tracks the handover of a host's identity to another machine.
type pass struct {
	// sessions holds the proposed sessions. awaited means that a proposal is in flight, and unclear
	// that one has ended with an unknown outcome.
	sessions         map[string]bool
	awaited, unclear bool
}

// Pass begins to hand a host over to another machine, whose session is about to be proposed. From
// then on the host is granted nothing. Pass returns false, and changes nothing, if less than wait
// (lease.wait) has passed at now since the last possible grant, or while the outcome of another
// session is awaited.
//
// Call settle with the outcome of the proposal: done if the session was registered, and known if the
// outcome is certain. After an unknown outcome nothing is granted until Registered is called or this
// leadership ends. The next leader finds the outcome in its log.
func (l *Leases) Pass(hostID, session string, wait time.Duration, now time.Time) (settle func(done, known bool), ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, p := later(l.last[hostID], l.since), l.passing[hostID]
	if last.IsZero() || now.Sub(last) < wait || p != nil && p.awaited {
		return nil, false
	}
	if p == nil {
		p = &pass{sessions: make(map[string]bool)}
		l.passing[hostID] = p
	}
	p.awaited, p.sessions[session] = true, true
	return func(done, known bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		p.awaited, p.unclear = false, p.unclear || !known
		if l.passing[hostID] == p && (done || !p.unclear) {
			delete(l.passing, hostID)
		}
	}, true
}

// Registered records that the log has session as the host's, which can end the host's handover.
// proposed is true if it was committed just now, so that every earlier proposal is decided too.
// Otherwise only a session that was given to Pass ends the handover.
func (l *Leases) Registered(hostID, session string, proposed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.passing[hostID]; p != nil && !p.awaited && (proposed || p.sessions[session]) {
		delete(l.passing, hostID)
	}
}
