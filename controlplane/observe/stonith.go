package observe

import (
	"maps"
	"time"
)

// StonithResult is the outcome of switching off the host of a promotion's former owner.
type StonithResult struct {
	// Proof says how the host was verified to be off, and Trouble is the error of a failed attempt.
	// Both are empty while an attempt is running.
	Proof, Trouble string
	// At is when the outcome was known.
	At time.Time
}

// SetStonith records the outcome for promotions. It is in the leader's memory only. A new leader
// switches the host off again, which does no harm.
func (s *State) SetStonith(result StonithResult, opIDs ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range opIDs {
		s.stonith[id] = result
	}
	s.notify()
}

// ForgetStonith drops the failures from before until, so that those attempts are retried.
func (s *State) ForgetStonith(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.stonith, func(_ string, r StonithResult) bool { return r.Trouble != "" && r.At.Before(until) })
}
