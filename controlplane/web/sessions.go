package web

import (
	"crypto/rand"
	"crypto/sha256"
	"maps"
	"net/http"
	"sync"
	"time"
)

const (
	// sessionLife is how long a session lasts at most.
	sessionLife = 12 * time.Hour
	// A session beyond one of these limits ends the oldest of its user, or the oldest of all.
	maxUserSessions = 16
	maxSessions     = 4096
)

// session is one login. The token is checked again on each request, so the session ends with it.
type session struct {
	user  string
	token string
	began time.Time
}

type sessionKey = [sha256.Size]byte

// sessions holds the sessions in memory, by the hashes of their cookies. It is safe for concurrent use.
type sessions struct {
	// cookie has all attributes of a session's cookie but its value.
	cookie http.Cookie

	mu  sync.Mutex
	all map[sessionKey]session
}

// begin stores a new session and sets its cookie.
func (s *sessions) begin(w http.ResponseWriter, user, token string) {
	cookie := s.cookie
	cookie.Value = rand.Text()
	http.SetCookie(w, &cookie)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[sessionKey]session{}
	}
	maps.DeleteFunc(s.all, func(_ sessionKey, old session) bool { return old.expired() })
	s.makeRoom(maxUserSessions, func(old session) bool { return old.user == user })
	s.makeRoom(maxSessions, func(session) bool { return true })
	s.all[sha256.Sum256([]byte(cookie.Value))] = session{user, token, time.Now()}
}

// makeRoom ends the oldest of the sessions that match, if there are limit of them.
func (s *sessions) makeRoom(limit int, matches func(session) bool) {
	var oldest sessionKey
	n := 0
	for key, old := range s.all {
		if !matches(old) {
			continue
		}
		if n++; n == 1 || old.began.Before(s.all[oldest].began) {
			oldest = key
		}
	}
	if n >= limit {
		delete(s.all, oldest)
	}
}

func (s session) expired() bool { return time.Since(s.began) >= sessionLife }

// of returns the valid session of a request.
func (s *sessions) of(r *http.Request) (session, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range r.CookiesNamed(s.cookie.Name) {
		if found, ok := s.all[sha256.Sum256([]byte(c.Value))]; ok && !found.expired() {
			return found, true
		}
	}
	return session{}, false
}

// end removes the session of a request, and its cookie.
func (s *sessions) end(w http.ResponseWriter, r *http.Request) {
	gone := s.cookie
	gone.MaxAge = -1
	http.SetCookie(w, &gone)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range r.CookiesNamed(s.cookie.Name) {
		delete(s.all, sha256.Sum256([]byte(c.Value)))
	}
}
