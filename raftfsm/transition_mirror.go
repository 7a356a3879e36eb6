package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// changeMirror applies one step to the mirror of a writable share, unless the mirror has changed since
// the leader saw the reports.
func (tx *txn) changeMirror(t *raftv1.ShareTransition) bool {
	s, _ := tx.s.Share(t.GetId())
	c := t.GetMirror()
	if len(Bricks(s)) == 0 || s.GetMirror().GetRevision() != c.GetExpectedRevision() || Unsettled(s) {
		return false
	}
	next := changeShare(s)
	switch m := next.GetMirror(); c.GetStep() {
	case raftv1.MirrorStep_MIRROR_STEP_DISMISS_OWNER:
		m.OwnerLeaving = true
	case raftv1.MirrorStep_MIRROR_STEP_BEGIN_SNAPSHOT:
		m.SnapshotId = c.GetId()
	case raftv1.MirrorStep_MIRROR_STEP_END_SNAPSHOT:
		m.SnapshotId = ""
	default:
		if !stepMembers(next, c) {
			return false
		}
		tx.saveBricks(s, next)
		tx.activateCompleted(s, next)
		return true
	}
	tx.reviseMirror(s, next)
	return true
}

// stepMembers changes the slots, the quorum or the owner of next, an unpublished clone. It returns
// false if the step is not allowed now.
func stepMembers(next *tarnv1.Share, c *raftv1.MirrorChange) bool {
	m, leaving := next.GetMirror(), len(InSlots(next, SlotLeaving)) > 0
	switch c.GetStep() {
	case raftv1.MirrorStep_MIRROR_STEP_FILL:
		return moveSlots(m, SlotMarking, SlotFilling)
	case raftv1.MirrorStep_MIRROR_STEP_RAISE_QUORUM:
		m.Quorum = 2
		return len(InSlots(next, SlotFilling, SlotComplete)) == MirrorSlots
	case raftv1.MirrorStep_MIRROR_STEP_COMPLETE:
		return m.GetQuorum() == 2 && moveSlots(m, SlotFilling, SlotComplete)
	case raftv1.MirrorStep_MIRROR_STEP_LOWER_QUORUM:
		m.Quorum = 1
		return leaving && len(InSlots(next, SlotComplete)) == 1
	case raftv1.MirrorStep_MIRROR_STEP_RELEASE:
		return m.GetQuorum() == 1 && moveSlots(m, SlotLeaving, SlotEmpty)
	case raftv1.MirrorStep_MIRROR_STEP_PASS_OWNER:
		dismissed := m.GetOwnerLeaving()
		m.OwnerLeaving, next.Fencing.OwnerReplicaId = false, c.GetId()
		return dismissed && SlotOf(next, c.GetId()).GetState() == SlotComplete
	}
	return false
}

// moveSlots changes the state of all slots that are in the state from, and reports whether there was
// one.
func moveSlots(m *tarnv1.Mirror, from, to tarnv1.SlotState) (moved bool) {
	for _, slot := range m.GetSlots() {
		if slot.GetState() != from {
			continue
		}
		moved, slot.State, slot.Partial = true, to, slot.GetPartial() && to != SlotComplete
		if to == SlotEmpty {
			slot.Reset()
		}
	}
	return moved
}

// activateCompleted makes the replicas active whose slots are complete in next and not in old.
func (tx *txn) activateCompleted(old, next *tarnv1.Share) {
	for _, id := range InSlots(next, SlotComplete) {
		if r, _ := tx.s.Replica(id); SlotOf(old, id).GetState() != SlotComplete {
			active := proto.CloneOf(r)
			active.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
			tx.saveReplica(r, active)
		}
	}
}

// reviseMirror stores next under a new revision of its mirror, so that its hosts report anew.
func (tx *txn) reviseMirror(old, next *tarnv1.Share) {
	next.Mirror.Revision++
	tx.saveShare(old, next)
}

// mayMoveBrick reports whether a host report may set the replica_state of a writable share's replica.
// Only a complete brick becomes active, and the last active one stays so.
func (tx *txn) mayMoveBrick(s *tarnv1.Share, r *tarnv1.Replica, to tarnv1.ReplicaState) bool {
	switch to {
	case tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED:
		return true
	case tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
		return SlotOf(s, r.GetId()).GetState() == SlotComplete
	case tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC, tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		return !isLeaving(r.GetStatus()) && slices.ContainsFunc(tx.s.ReplicasOfShare(s.GetId()), func(o *tarnv1.Replica) bool {
			return o.GetId() != r.GetId() && o.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
		})
	}
	return false
}

// mirroredStatus returns the status of a writable share's snapshot. An instance in error belongs to a
// replica that was behind at the time, and does not count while another replica has the snapshot.
func (s *state) mirroredStatus(snap *tarnv1.Snapshot) tarnv1.Status {
	status := tarnv1.Status_STATUS_ERROR
	for i := range s.InstancesOfSnapshot(snap.GetId()) {
		switch r, _ := s.Replica(i.GetReplicaId()); {
		case isLeaving(r.GetStatus()):
		case i.GetStatus() == tarnv1.Status_STATUS_CREATING:
			return i.GetStatus()
		case i.GetStatus() == tarnv1.Status_STATUS_AVAILABLE:
			status = i.GetStatus()
		}
	}
	return status
}
