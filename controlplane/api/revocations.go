package api

import (
	"bytes"
	"crypto/sha256"
	"sync"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// revocations caches the list of revoked identities, which storage hosts use to refuse each other's
// connections. The list is rebuilt only when the users change. It is safe for concurrent use.
type revocations struct {
	mu    sync.Mutex
	stamp any
	said  *tarnv1.Revocations
}

// list returns the revocations in v. The caller must not modify the result.
func (r *revocations) list(v *raftfsm.View) *tarnv1.Revocations {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.said != nil && r.stamp == v.UsersStamp() {
		return r.said
	}
	said, hash := &tarnv1.Revocations{}, sha256.New()
	for u := range v.Users() {
		if u.GetRevokedAt() != nil {
			said.Ids = append(said.Ids, u.GetId())
			// A hash.Hash never fails.
			_, _ = hash.Write([]byte(u.GetId() + "\n"))
		}
	}
	said.Digest = hash.Sum(nil)
	r.stamp, r.said = v.UsersStamp(), said
	return said
}

// listIfChanged returns the revocations in v, or nil if digest already matches them.
func (r *revocations) listIfChanged(v *raftfsm.View, digest []byte) *tarnv1.Revocations {
	if said := r.list(v); !bytes.Equal(said.GetDigest(), digest) {
		return said
	}
	return nil
}
