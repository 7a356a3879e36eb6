package observe

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync"
	"time"
)

// Lives detects copies of a running agent, such as a cloned virtual machine, which share its session,
// lease and every counter. docs/internals/design/0004-lives.md has the reasons.
//
// Each answer to a renewal carries a token, and the next request repeats the token of the last
// answer that arrived. A request has to repeat the same token as the one before, or one that was
// issued in answer to it. Any other request comes from another copy.
//
// An agent that has one request outstanding at a time, and takes tokens only from the answer to that
// request, is never mistaken for a copy while it waits for the answer. Lost, late and repeated
// messages do not change that. A request that the agent has abandoned may be mistaken for a copy's. So
// the alarm is raised by the agent that receives the verdict, not here.
//
// Lives keeps everything in memory. It is safe for concurrent use.
type Lives struct {
	mu     sync.Mutex
	secret []byte
	issued uint64 // number of tokens issued
	chains map[string]*chain
}

// chain is the token state of one session in one term.
type chain struct {
	term    uint64
	session string
	// confirmed is the last token of this term that the agent has echoed. While it is nil, every echo
	// is accepted, because this leader cannot verify the tokens of earlier ones.
	confirmed []byte
}

// NewLives returns an empty table. secret authenticates its tokens: 32 random bytes that no other
// process has.
func NewLives(secret []byte) *Lives {
	return &Lives{secret: bytes.Clone(secret), chains: make(map[string]*chain)}
}

// Verdict says which copy of an agent a renewal comes from.
type Verdict int

const (
	// Same means the same copy as before. The renewal may be answered, with the new token.
	Same Verdict = iota
	// Another means another copy. Nothing may be granted.
	Another
	// Outdated means that this node leads a newer term, or that the host has a newer session. The
	// renewal says nothing about copies.
	Outdated
)

// Judge decides which copy of an agent a renewal comes from, and returns the token for its answer.
// echo is the token that the renewal repeats. term is a term whose leadership was verified after the
// renewal arrived. current reports whether the session is the host's registered one. Judge calls it
// under the lock, so that a late renewal cannot reset the state of a newer session.
//
// Call Judge before Leases.Grant: a renewal of another copy must not count as a grant. Agents
// that know no tokens always repeat the empty one, and are never refused.
func (l *Lives) Judge(term uint64, hostID, session string, echo []byte, current func() bool) (Verdict, []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.chains[hostID]
	if c != nil && term < c.term || !current() {
		return Outdated, nil
	}
	if c == nil || c.term != term || c.session != session {
		c = &chain{term: term, session: session}
		l.chains[hostID] = c
	}
	switch {
	case l.isSuccessor(c, hostID, echo):
		c.confirmed = bytes.Clone(echo)
	case c.confirmed != nil && !bytes.Equal(echo, c.confirmed):
		return Another, nil
	}
	l.issued++
	return Same, l.token(c, hostID, l.issued)
}

const (
	numberSize = 8
	sealSize   = 16
)

// isSuccessor reports whether token was issued in answer to a request that echoed c.confirmed. It
// verifies the HMAC and stores no tokens, so any number of answers may be lost.
func (l *Lives) isSuccessor(c *chain, hostID string, token []byte) bool {
	return len(token) == numberSize+sealSize &&
		hmac.Equal(token, l.token(c, hostID, binary.BigEndian.Uint64(token)))
}

// token builds a token: its serial number, and an HMAC over that number, the term, the host, the
// session and the confirmed token.
func (l *Lives) token(c *chain, hostID string, number uint64) []byte {
	token := binary.BigEndian.AppendUint64(nil, number)
	seal := hmac.New(sha256.New, l.secret)
	// A hash.Hash never fails.
	_, _ = fmt.Fprintf(seal, "%d %d %q %q %x", number, c.term, hostID, c.session, c.confirmed)
	return seal.Sum(token)[:numberSize+sealSize]
}

// AnotherLife records that a second copy of a host's agent was heard of at now. That copy has
// stopped serving, and reports so now and then. news is true if none was heard of within the TTL.
func (s *State) AnotherLife(hostID string, now time.Time) (news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, known := s.others[hostID]
	s.others[hostID] = now
	return !known || now.Sub(last) > s.cfg.TTL
}

// OtherLife returns when a second copy of a host's agent was last heard of in this leadership;
// zero if none was. present reports that this was within the TTL at now.
func (s *State) OtherLife(hostID string, now time.Time) (at time.Time, present bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, known := s.others[hostID]
	return at, known && now.Sub(at) <= s.cfg.TTL
}
