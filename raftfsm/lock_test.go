package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func lockOf(id, rule string) *tarnv1.Lock {
	return &tarnv1.Lock{Id: id, ShareId: "s", AccessRuleId: rule, Action: tarnv1.LockAction_LOCK_ACTION_DELETE}
}

// TestLocksAreKept: a rule and its locks are made together or not at all, and are in snapshots.
func TestLocksAreKept(t *testing.T) {
	n := world(t)
	n.share("s", "")
	rule := &tarnv1.AccessRule{Id: "rule", ShareId: "s", AccessType: "ip", AccessTo: "192.0.2.1", AccessLevel: tarnv1.AccessLevel_ACCESS_LEVEL_RW}
	n.refused(NotFound, "access_rule_id", &raftv1.AllowAccess{AccessRule: rule, Locks: []*tarnv1.Lock{lockOf("a", "rule"), lockOf("b", "other")}})
	if v := n.f.View(); v.rules.len()+v.locks.len() != 0 {
		t.Fatal("a refused command left a rule or a lock")
	}
	n.do(&raftv1.AllowAccess{AccessRule: rule, Locks: []*tarnv1.Lock{lockOf("a", "rule")}})
	n.do(&raftv1.CreateLock{Lock: lockOf("a", "rule")})
	n.refused(AlreadyExists, "id", &raftv1.CreateLock{Lock: lockOf("a", "")})
	n.f = restored(t, dump(t, n.f.View()))
	n.refused(FailedPrecondition, "id", &raftv1.DenyAccess{Id: "rule"})
	n.refused(FailedPrecondition, "id", &raftv1.DeleteShare{Id: "s", Force: true})
	n.do(&raftv1.UpdateLock{Id: "a", Action: tarnv1.LockAction_LOCK_ACTION_SHOW})
	n.do(&raftv1.DeleteShare{Id: "s", Force: true})
	if v := n.f.View(); v.shares.len()+v.locks.len() != 0 {
		t.Errorf("%d shares and %d locks are left", v.shares.len(), v.locks.len())
	}
}

func TestLocksAreBounded(t *testing.T) {
	n := world(t)
	n.share("s", "")
	large := func(i int) *raftv1.CreateLock {
		l := lockOf(fmt.Sprint(i), "")
		l.LockReason = strings.Repeat("𝄞", maxLockReason)
		return &raftv1.CreateLock{Lock: l}
	}
	const fit = 127
	for i := range fit {
		n.do(large(i))
	}
	n.refused(ResourceExhausted, "share_id", large(fit))
}
