package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
)

// dismiss marks a replica of a writable share for deletion, and applies edit to it.
func (tx *txn) dismiss(r *tarnv1.Replica, edit func(*tarnv1.Replica)) {
	next := tx.changeReplica(r)
	next.Status, next.ManualReset, next.RemovalCheck = tarnv1.Status_STATUS_DELETING, nil, nil
	next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	edit(next)
	tx.putReplica(next)
}

// leaveMirror deletes a replica of a writable share, and a second one with it, so that one remains.
// Force does not wait for silent hosts, and keeps the data aside.
func (tx *txn) leaveMirror(s *tarnv1.Share, r *tarnv1.Replica, force bool) (*tarnv1.Replica, *Error) {
	state := SlotOf(s, r.GetId()).GetState()
	if state == SlotEmpty && r.GetId() != s.GetFencing().GetOwnerReplicaId() {
		return tx.condemn(r, force), nil
	}
	going := append(InSlots(s, SlotLeaving), r.GetId())
	if state != SlotEmpty && state != SlotLeaving {
		stays, err := tx.s.Survivor(s, r, force)
		if err != nil {
			return nil, err
		}
		going = othersThan(s, stays)
		next := withOnly(s, stays)
		if Unsettled(s) && tx.s.minVersion >= Version11 && len(Bricks(next)) == MirrorSlots {
			SlotOf(next, r.GetId()).Reset() // it may have been replaced after the backup, and then no brick records what it lacks
		}
		next.Fencing.Epoch = highestEpoch(next.GetFencing())
		settle(next.GetFencing()) // after a restore, the operator has now chosen the members
		tx.saveBricks(s, next)
		tx.keep(stays)
	}
	for _, id := range going {
		other, _ := tx.s.Replica(id)
		tx.dismiss(other, func(r *tarnv1.Replica) { r.ForceDelete = r.GetForceDelete() || force })
	}
	r, _ = tx.s.Replica(r.GetId())
	return r, nil
}

// keep makes the remaining replica of a writable share active, and takes back its deletion.
func (tx *txn) keep(r *tarnv1.Replica) {
	next := proto.CloneOf(r)
	if next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE; hostDestroys(r.GetStatus()) {
		next.Status, next.ForceDelete = tarnv1.Status_STATUS_AVAILABLE, false
	}
	next.Companion = false
	tx.saveReplica(r, next)
}

// othersThan returns the ids of a writable share's members, except r.
func othersThan(s *tarnv1.Share, r *tarnv1.Replica) []string {
	return slices.DeleteFunc(Bricks(s), func(id string) bool { return id == r.GetId() })
}

// withOnly returns a clone of s in which all replicas but stays leave their slots. A brick that has
// never run has nothing to hand over, and loses its slot at once.
func withOnly(s *tarnv1.Share, stays *tarnv1.Replica) *tarnv1.Share {
	next := changeShare(s)
	SlotOf(next, stays.GetId()).State = SlotComplete
	for _, id := range othersThan(s, stays) {
		if slot := SlotOf(next, id); slot.GetState() == SlotMarking {
			slot.Reset()
		} else {
			slot.State = SlotLeaving
		}
	}
	if len(Bricks(next)) == 1 {
		next.Mirror.Quorum = 1
	}
	return next
}

// Survivor returns the replica of a writable share that remains if r is deleted: the oldest other one
// that was asked for. Force takes the one in the best condition, even if it is leaving: the replica that
// was to remain may have been lost since.
func (s *state) Survivor(share *tarnv1.Share, r *tarnv1.Replica, force bool) (*tarnv1.Replica, *Error) {
	others := slices.DeleteFunc(s.ReplicasOfShare(share.GetId()), func(o *tarnv1.Replica) bool {
		slot := SlotOf(share, o.GetId())
		return o.GetId() == r.GetId() || slot == nil || slot.GetPartial() || slot.GetState() == SlotLeaving && !force
	})
	if len(others) == 0 {
		return nil, refuseFor(cause.ActiveReplica, "id", "this is the last active replica; wait until the others are active, or delete the share")
	}
	rank := func(o *tarnv1.Replica) int {
		return slices.Index([]bool{force && s.isLost(o), force && !s.isWorking(o), o.GetCompanion(), true}, true)
	}
	stays := slices.MaxFunc(others, func(a, b *tarnv1.Replica) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), compareTime(b.GetCreatedAt(), a.GetCreatedAt()))
	})
	switch marking := InSlots(share, SlotMarking); {
	case force:
		return stays, nil
	case Unsettled(share):
		return nil, refuseUnsettled("id")
	case s.minVersion >= Version9 && len(marking) > 0 && len(InSlots(share, SlotComplete)) > 1:
		// The brick that stays may have to heal from the other, and a heal needs three running bricks.
		return nil, refuseFor(cause.Busy, "id", "replica %[1]s has not begun to be filled; try again in a moment, or if it cannot begin, run: tarn replica create %[2]s --replaces %[1]s", marking[0], share.GetId())
	case !s.isWorking(stays):
		return nil, refuseFor(cause.NotInSync, "id", "only replica %s would remain, and it is not active or its host is down; wait for it, or delete that one instead", stays.GetId())
	}
	return stays, s.CheckSnapshotsStay(share, othersThan(share, stays)...)
}

func refuseUnsettled(field string) *Error {
	return refuseFor(cause.NeedsDecision, field, "the state was restored from a backup, and the share's replicas are not settled: `tarn share show` says what to do")
}

// endMirror empties the slots of a writable share that is being deleted, so that its bricks stop.
func (tx *txn) endMirror(s *tarnv1.Share) {
	if Mirrored(s) {
		next := changeShare(s)
		next.Mirror.Slots, next.Mirror.OwnerLeaving = nil, false
		tx.saveShare(s, next)
	}
}

// mirrorNeeds reports whether a writable share cannot do without the record of a replica yet.
func mirrorNeeds(s *tarnv1.Share, replicaID string) bool {
	return SlotOf(s, replicaID) != nil || len(Bricks(s)) > 0 && s.GetFencing().GetOwnerReplicaId() == replicaID
}
