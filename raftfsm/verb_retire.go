package raftfsm

import (
	"maps"
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// retire is deleteReplica for a deletion that tarn has chosen. The replica gets a removal check. With orphan only its
// record is removed.
func (tx *txn) retire(s *tarnv1.Share, r *tarnv1.Replica, orphan bool) (*tarnv1.Replica, *Error) {
	if orphan && !mirrorNeeds(s, r.GetId()) {
		err := tx.checkReplicaDeletable(s, r, true)
		if err == nil {
			tx.removeReplica(r)
		}
		return r, err
	}
	before := tx.s.ReplicasOfShare(s.GetId())
	r, err := tx.deleteReplica(&raftv1.DeleteReplica{Id: r.GetId()})
	for _, was := range before { // a writable share loses two
		if now, _ := tx.s.Replica(was.GetId()); now != was && IsGoing(now) {
			next := tx.changeReplica(now)
			next.RemovalCheck = &tarnv1.RemovalCheck{}
			tx.putReplica(next)
		}
	}
	return r, err
}

func (tx *txn) checkRemoval(c *raftv1.CheckRemoval) *Error {
	for _, id := range slices.Sorted(maps.Keys(c.GetChecks())) {
		r, _ := tx.s.Replica(id)
		if r.GetRemovalCheck() == nil {
			continue
		}
		next := tx.changeReplica(r)
		next.RemovalCheck = &tarnv1.RemovalCheck{Challenge: c.GetChecks()[id].GetChallenge(), Passed: c.GetChecks()[id].GetPassed()}
		if c.GetCancel() {
			if err := tx.reinstate(next); err != nil {
				return err
			}
		}
		tx.putReplica(next)
	}
	return nil
}

// reinstate makes a replica that was being deleted a copy again, with the snapshots that were created meanwhile.
func (tx *txn) reinstate(next *tarnv1.Replica) *Error {
	next.Status, next.ReplicaState = tarnv1.Status_STATUS_AVAILABLE, tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	if next.GetLaunchedAt() == nil {
		next.Status = tarnv1.Status_STATUS_CREATING
	}
	for _, snap := range slices.Collect(tx.s.SnapshotsOfShare(next.GetShareId())) {
		if _, has := tx.s.InstanceOn(snap.GetId(), next.GetId()); !has && !snap.GetDeleting() {
			if err := tx.addInstance(derivedID(snap.GetId(), next.GetId()), snap, next.GetId()); err != nil {
				return err
			}
		}
	}
	return nil
}

// pinSnapshots adds pins to a replica, and drops those that have ended. A snapshot may have several.
func (tx *txn) pinSnapshots(c *raftv1.PinSnapshots) *Error {
	r, ok := tx.s.Replica(c.GetReplicaId())
	if !ok {
		return missing("replica_id", "replica", c.GetReplicaId())
	}
	next := tx.changeReplica(r)
	next.Pins = slices.DeleteFunc(next.GetPins(), func(p *tarnv1.Pin) bool { return p.GetUntil() != nil && compareTime(p.GetUntil(), tx.now) < 0 })
	next.Pins = append(next.Pins, c.GetPins()...)
	tx.putReplica(next)
	return nil
}
