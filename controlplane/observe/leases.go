package observe

import (
	"maps"
	"sync"
	"time"
)

// Leases remembers for each host when a lease could last have been granted. Grants are never in
// the log. So a new leader assumes that every host was granted a lease the moment before. Leases
// is safe for concurrent use.
type Leases struct {
	mu    sync.Mutex
	since time.Time
	last  map[string]time.Time
	// passing holds the hosts whose identity is being handed over to another machine; see Pass.
	passing map[string]*pass
}

// NewLeases returns an empty table. Call Lead when leadership begins.
func NewLeases() *Leases {
	return &Leases{last: make(map[string]time.Time), passing: make(map[string]*pass)}
}

// Lead forgets all grants: this node became leader at now.
func (l *Leases) Lead(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = now
	l.last = make(map[string]time.Time)
	l.passing = make(map[string]*pass)
}

// Grant records that a lease may be granted to the host at now. It returns false while the host's
// identity is being handed over to another machine: nothing may be granted then.
//
// Call it BEFORE reading the view that decides which leases to grant. Then a leader that sees a share
// in phase FENCING and afterwards reads this table either finds the grant, or knows that the renewal's
// handler will also see FENCING and grant nothing. For the same reason the host's session has to be
// current in that view.
func (l *Leases) Grant(hostID string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.passing[hostID] != nil {
		return false
	}
	if now.After(l.last[hostID]) {
		l.last[hostID] = now
	}
	return true
}

// LastPossibleGrant returns the latest moment at which a lease may have been
// granted to the host, by this leader or one before.
func (l *Leases) LastPossibleGrant(hostID string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return later(l.last[hostID], l.since)
}

// Expired reports that wait, which is lease.wait, has passed at now since the last possible
// grant. It is false before the first call of Lead.
func (l *Leases) Expired(hostID string, wait time.Duration, now time.Time) bool {
	last := l.LastPossibleGrant(hostID)
	return !last.IsZero() && now.Sub(last) >= wait
}

func (l *Leases) snapshot() func(hostID string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		return nil
	}
	last, since := maps.Clone(l.last), l.since
	return func(hostID string) time.Time { return later(last[hostID], since) }
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
