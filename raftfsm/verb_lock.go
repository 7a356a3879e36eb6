package raftfsm

import (
	"cmp"
	"iter"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// maxLockReason is in characters, as in Manila.
	maxLockReason = 1023
	// maxLockBytes bounds the locks of a share and its rules together: about 2,000 with short reasons.
	maxLockBytes = 512 << 10
)

// Lock returns the lock with this id.
func (s *state) Lock(id string) (*tarnv1.Lock, bool) { return s.locks.get(&tarnv1.Lock{Id: id}) }

// Locks yields all locks.
func (s *state) Locks() iter.Seq[*tarnv1.Lock] { return s.locks.all() }

// LocksOfProject yields the locks of a project's shares and rules.
func (s *state) LocksOfProject(project string) iter.Seq[*tarnv1.Lock] {
	return s.locks.with(lockByProject, &tarnv1.Lock{ProjectId: project})
}

// LocksOfShare yields the locks of a share, then those of its rules.
func (s *state) LocksOfShare(id string) iter.Seq[*tarnv1.Lock] {
	return s.locks.with(lockByShare, &tarnv1.Lock{ShareId: id})
}

// LocksOfRule yields the locks of an access rule.
func (s *state) LocksOfRule(r *tarnv1.AccessRule) iter.Seq[*tarnv1.Lock] {
	return s.locks.from(lockByShare, &tarnv1.Lock{ShareId: r.GetShareId(), AccessRuleId: r.GetId()},
		func(l *tarnv1.Lock) bool { return l.GetAccessRuleId() == r.GetId() })
}

func (tx *txn) createLock(asked *tarnv1.Lock) (*tarnv1.Lock, *Error) {
	s, ok := tx.s.Share(asked.GetShareId())
	switch {
	case asked.GetId() == "":
		return nil, refuse(InvalidArgument, "id", "must be set")
	case !ok:
		return nil, missing("share_id", "share", asked.GetShareId())
	}
	next := proto.CloneOf(asked)
	next.ProjectId, next.CreatedAt, next.UpdatedAt = s.GetProjectId(), tx.now, nil
	if err := tx.checkLock(next); err != nil {
		return nil, err
	}
	switch old, exists := tx.s.Lock(next.GetId()); {
	case !exists:
		mutable(tx.own, &tx.s.locks).put(next)
		return next, nil
	case old.GetProjectId() != next.GetProjectId():
		return nil, refuseForeign()
	case sameLock(old, next):
		return old, nil
	}
	return nil, refuse(AlreadyExists, "id", "lock %q exists with other content", next.GetId())
}

func sameLock(a, b *tarnv1.Lock) bool {
	return a.GetShareId() == b.GetShareId() && a.GetAccessRuleId() == b.GetAccessRuleId() && a.GetUserId() == b.GetUserId() &&
		a.GetAction() == b.GetAction() && a.GetLockReason() == b.GetLockReason()
}

func (tx *txn) updateLock(c *raftv1.UpdateLock) (*tarnv1.Lock, *Error) {
	old, ok := tx.s.Lock(c.GetId())
	if !ok {
		return nil, missing("id", "lock", c.GetId())
	}
	next := proto.CloneOf(old)
	next.Action = cmp.Or(c.GetAction(), old.GetAction())
	if c.LockReason != nil {
		next.LockReason = c.GetLockReason()
	}
	if sameLock(old, next) {
		return old, nil
	}
	if err := tx.checkLock(next); err != nil {
		return nil, err
	}
	next.UpdatedAt = tx.now
	mutable(tx.own, &tx.s.locks).put(next)
	return next, nil
}

func (tx *txn) checkLock(l *tarnv1.Lock) *Error {
	hides := l.GetAction() == tarnv1.LockAction_LOCK_ACTION_SHOW
	if l.GetAction() != tarnv1.LockAction_LOCK_ACTION_DELETE && (!hides || l.GetAccessRuleId() == "") {
		return refuse(InvalidArgument, "action", "must be delete, or show for an access rule")
	}
	if n := utf8.RuneCountInString(l.GetLockReason()); n > maxLockReason {
		return refuse(InvalidArgument, "lock_reason", "has %d characters, %d are allowed", n, maxLockReason)
	}
	size := proto.Size(l)
	for other := range tx.s.LocksOfShare(l.GetShareId()) {
		if other.GetId() == l.GetId() {
			continue
		}
		if hides && other.GetAction() == l.GetAction() && other.GetAccessRuleId() == l.GetAccessRuleId() {
			return refuse(AlreadyExists, "action", "lock %s hides the rule already", other.GetId())
		}
		size += proto.Size(other)
	}
	if size > maxLockBytes {
		return refuse(ResourceExhausted, "share_id", "the share's locks would have more than %d bytes; delete some", maxLockBytes)
	}
	return tx.checkLockable(l)
}

// checkLockable refuses a lock on a share or rule that is already being removed, because the lock
// would not stop the removal.
func (tx *txn) checkLockable(l *tarnv1.Lock) *Error {
	s, _ := tx.s.Share(l.GetShareId())
	if owner, _ := tx.owner(s); beingRemoved(owner.GetStatus()) {
		return refuseFor(cause.Deleted, "share_id", "the share is %s", statusWord(owner.GetStatus()))
	}
	switch rule, _ := tx.s.AccessRule(l.GetAccessRuleId()); {
	case l.GetAccessRuleId() == "":
	case rule.GetShareId() != s.GetId():
		return missing("access_rule_id", "access rule", l.GetAccessRuleId())
	case rule.GetDenied():
		return refuseFor(cause.Deleted, "access_rule_id", "the access rule is being denied")
	}
	return checkNotDeleted("share_id", s)
}

func (tx *txn) deleteLock(c *raftv1.DeleteLock) *Error {
	if _, ok := mutable(tx.own, &tx.s.locks).remove(&tarnv1.Lock{Id: c.GetId()}); !ok {
		return missing("id", "lock", c.GetId())
	}
	return nil
}

func (tx *txn) dropLocks(locks iter.Seq[*tarnv1.Lock]) {
	for _, l := range slices.Collect(locks) {
		mutable(tx.own, &tx.s.locks).remove(l)
	}
}

// checkUnlocked returns a refusal if one of the locks forbids deletion.
func checkUnlocked(locks iter.Seq[*tarnv1.Lock]) *Error {
	for l := range locks {
		if l.GetAction() == tarnv1.LockAction_LOCK_ACTION_DELETE {
			return refuseFor(cause.Locked, "id", "it is locked against deletion (%q); the lock's user or an operator can run `tarn lock delete %s`",
				cmp.Or(l.GetLockReason(), "no reason given"), l.GetId())
		}
	}
	return nil
}
