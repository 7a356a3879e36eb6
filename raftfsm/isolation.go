package raftfsm

import (
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// MayStand reports whether the owner of a share may have a standing right to write, one that does not
// expire. The end of its lease then does not prove that it has stopped (docs/operate/fencing.md).
func MayStand(s *tarnv1.Share) bool {
	return s.GetFencing().GetOnIsolation() != tarnv1.OnIsolation_ON_ISOLATION_UNSPECIFIED
}

// changeIsolation sets whether the owner keeps serving when it is cut off from the control plane.
// SERVE can be cleared only by way of ENDING. No change is accepted during a promotion, which may
// already rely on the expiry of a lease.
func (tx *txn) changeIsolation(t *raftv1.ShareTransition) bool {
	s, _ := tx.s.Share(t.GetId())
	f, c := s.GetFencing(), t.GetIsolation()
	if f == nil || isFencing(s) || f.GetIsolationChanges() != c.GetExpectedChanges() || f.GetEpoch() != c.GetExpectedEpoch() {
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

// passEpoch moves the share, with the same owner, to an epoch above a foreign one that this log never
// issued. The replica with data of the foreign epoch then sets those data aside and follows the owner. An
// owner that has followed the foreign epoch itself goes on with the data that it has now.
func (tx *txn) passEpoch(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	if !ok || isFencing(s) || isReverting(s) || Unsettled(s) || t.GetForeignEpoch() <= s.GetFencing().GetEpoch() {
		return false
	}
	owner, _ := tx.owner(s)
	next := changeShare(s)
	next.Fencing.Epoch = t.GetForeignEpoch()
	base := owner.GetHeadGuid()
	if tx.s.minVersion >= Version13 {
		base = 0 // the owner may have followed the foreign epoch, and put its recorded head aside
	}
	tx.nextEpoch(next.GetFencing(), base)
	tx.saveShare(s, next)
	return true
}
