package identity

import (
	"crypto/subtle"
	"time"
)

// tarn no longer calls the methods in this file. They stay because they were released, and other
// programs may call them.

// Counts returns the numbers of open anonymous and authenticated connections.
//
// Deprecated: Admission enforces its limits without the caller's help. To count connections, wrap
// the listener.
func (a *Admission) Counts() (strangers, known int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.anonymous, a.known
}

// Err returns the reason why changed files could not be reloaded, or nil.
//
// Deprecated: Call LoadMaterial to check the files of a directory.
func (m *Material) Err() error {
	m.current()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// Verify returns ErrToken unless t is the token of record r and is valid for role at time now. It
// compares the hashes in constant time.
//
// Deprecated: Look the record up by Token.Hash, and check its Role and Expires.
func (r TokenRecord) Verify(t Token, role Role, now time.Time) error {
	same := subtle.ConstantTimeCompare([]byte(r.Hash), []byte(t.Hash())) == 1
	if !same || r.Role != role || !now.Before(r.Expires) {
		return ErrToken
	}
	return nil
}
