package raftfsm

import (
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// MayStand reports that the owner of a share may have a standing right to write. The end of its
// lease then proves nothing (docs/operate/fencing.md).
func MayStand(s *tarnv1.Share) bool {
	return s.GetFencing().GetOnIsolation() != tarnv1.OnIsolation_ON_ISOLATION_UNSPECIFIED
}

// changeIsolation sets what an isolated owner does. SERVE is left through ENDING only. Nothing
// changes during a promotion, which may rely on the end of a lease already.
func (tx *txn) changeIsolation(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	f, c := s.GetFencing(), t.GetIsolation()
	if !ok || f == nil || fencing(s) || f.GetIsolationChanges() != c.GetExpectedChanges() || f.GetEpoch() != c.GetExpectedEpoch() {
		return false
	}
	if c.GetTo() == tarnv1.OnIsolation_ON_ISOLATION_UNSPECIFIED && f.GetOnIsolation() != tarnv1.OnIsolation_ON_ISOLATION_ENDING {
		return false
	}
	next := changeShare(s)
	next.Fencing.OnIsolation = c.GetTo()
	next.Fencing.IsolationChanges++
	tx.saveShare(s, next)
	return true
}

// passEpoch lets the owner go on above an epoch that this log never gave out. The replica that has
// data of that epoch then follows, and puts them aside.
func (tx *txn) passEpoch(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	if !ok || fencing(s) || reverting(s) || Unsettled(s) || t.GetForeignEpoch() <= s.GetFencing().GetEpoch() {
		return false
	}
	owner, _ := tx.owner(s)
	next := changeShare(s)
	next.Fencing.Epoch = t.GetForeignEpoch()
	tx.nextEpoch(next.GetFencing(), owner.GetHeadGuid())
	tx.saveShare(s, next)
	return true
}
