package raftfsm

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Policy rules and consents refer to people. A person is identified by a user id, which survives a
// token renewal. A name can be reused, but the new user never inherits the rights of the former one.

// checkFormer refuses the name of a revoked user, unless the command sets former_name.
func (tx *txn) checkFormer(u *tarnv1.User) *Error {
	if tx.s.minVersion < Version7 {
		return nil
	}
	former := tx.s.revokedUserNamed(u.GetName())
	if former != nil && !u.GetFormerName() {
		return refuse(AlreadyExists, "name", "%q was the name of user %s, who was revoked: choose another one, or say that the former name is meant; rules of a policy for that name do not count for the new user",
			u.GetName(), former.GetId())
	}
	u.FormerName = former != nil
	return nil
}

// revokedUserNamed returns a revoked user with that name, or nil.
func (s *state) revokedUserNamed(name string) *tarnv1.User {
	for r := range s.users.all() {
		if u := r.GetUser(); u.GetName() == name && u.GetRevokedAt() != nil {
			return u
		}
	}
	return nil
}

// renewUser replaces a user's token and expiry time.
func (tx *txn) renewUser(c *raftv1.PutUser) (*tarnv1.User, *Error) {
	old, exists := tx.s.user(c.GetUser().GetId())
	switch {
	case !exists || old.GetUser().GetRole() == "":
		return nil, missing("id", "user", c.GetUser().GetId())
	case old.GetUser().GetRevokedAt() != nil:
		return nil, refuseFor(cause.Ended, "id", "user %s was revoked, for good; create another one", old.GetUser().GetName())
	case c.GetUser().GetExpiresAt() == nil || c.GetTokenHash() == "":
		return nil, refuse(InvalidArgument, "token_hash", "and an end must be set")
	}
	next := proto.CloneOf(old.GetUser())
	next.ExpiresAt = c.GetUser().GetExpiresAt()
	tx.noteLifetime(next)
	record := &raftv1.UserRecord{User: next, TokenHash: c.GetTokenHash()}
	if next.FormerTokenEndsAt = c.GetUser().GetFormerTokenEndsAt(); next.FormerTokenEndsAt != nil {
		record.FormerTokenHash = old.GetTokenHash()
		if end := old.GetUser().GetExpiresAt(); compareTime(end, next.FormerTokenEndsAt) < 0 {
			next.FormerTokenEndsAt = end
		}
	}
	mutable(tx.own, &tx.s.users).put(record)
	return next, nil
}

// anotherPerson reports whether actor b may give the second consent after actor a gave the first.
func (tx *txn) anotherPerson(a, b string) bool {
	if tx.s.minVersion < Version7 {
		return a != b
	}
	return !samePerson(a, b)
}

// samePerson reports whether two actors have the same id or the same user name. Two ids share a name
// only if the first user was revoked.
func samePerson(a, b string) bool {
	nameA, idA := personOf(a)
	nameB, idB := personOf(b)
	return a == b || idA == idB || nameA != "" && nameA == nameB
}

// personOf splits an actor into name and id. An actor is user:NAME/ID, or a certificate's URI, which
// ends in the id and has no name.
func personOf(actor string) (name, id string) {
	at := strings.LastIndexByte(actor, '/')
	if user, ok := strings.CutPrefix(actor, "user:"); ok && at > 0 {
		name, _, _ = strings.Cut(user, "/")
	}
	return name, actor[at+1:]
}

// noteLifetime records the lifetime of a user's new token.
func (tx *txn) noteLifetime(u *tarnv1.User) {
	if tx.s.minVersion >= Version12 {
		u.Ttl = durationpb.New(u.GetExpiresAt().AsTime().Sub(tx.now.AsTime()).Round(time.Minute))
	}
}
