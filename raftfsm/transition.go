package raftfsm

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// transitions applies a batch that the leader derived from host reports. Each item checks all its
// preconditions before it changes anything, and is dropped if one fails. Snapshots come before
// replicas, because a replica may become in_sync through a snapshot in the same batch.
func (tx *txn) transitions(c *raftv1.Transitions) *Error {
	for _, t := range c.GetHosts() {
		tx.count(tx.moveHost(t))
	}
	for _, t := range c.GetSnapshots() {
		tx.count(tx.moveSnapshot(t))
	}
	for _, t := range c.GetReplicas() {
		tx.count(tx.moveReplica(t))
	}
	for _, t := range c.GetShares() {
		tx.count(tx.moveShare(t))
	}
	for _, t := range c.GetPurges() {
		tx.count(tx.endPurge(t))
	}
	for _, t := range c.GetRemovals() {
		tx.count(tx.endRemoval(t))
	}
	tx.expireMessages()
	for _, m := range c.GetMessages() {
		tx.count(tx.addMessage(m))
	}
	return nil
}

func (tx *txn) count(applied bool) {
	if !applied {
		tx.dropped++
	}
}

func (tx *txn) moveHost(t *raftv1.HostTransition) bool {
	old, ok := tx.s.Host(t.GetId())
	to := t.GetState()
	known := to == tarnv1.HostState_HOST_STATE_UP || to == tarnv1.HostState_HOST_STATE_DOWN
	if want := t.GetExpectedState(); !ok || !known || (want != 0 && want != old.GetState()) {
		return false
	}
	next := proto.CloneOf(old)
	next.State = to
	noteUpkeep(next, t)
	tx.saveHost(old, next)
	if to != old.GetState() && tx.s.minVersion >= Version12 {
		for _, r := range slices.Collect(tx.s.ReplicasOnHost(old.GetId())) {
			share, _ := tx.s.Share(r.GetShareId())
			tx.passLostCopies(share)
		}
	}
	return true
}

func (tx *txn) moveShare(t *raftv1.ShareTransition) bool {
	switch {
	case t.GetFound() != nil:
		return tx.recordFoundEpochs(t)
	case t.GetRootRevision() != 0:
		return tx.finishRootChange(t)
	case t.GetRevertedEpoch() != 0:
		return tx.finishRevert(t)
	case t.GetIsolation() != nil:
		return tx.changeIsolation(t)
	case t.GetPledging() != nil:
		return tx.changePledging(t)
	case t.GetForeignEpoch() != 0:
		return tx.passEpoch(t)
	case t.GetMirror() != nil:
		return tx.changeMirror(t)
	case t.GetVoidLossEpoch() != 0:
		return tx.voidLoss(t)
	case t.GetStateLossEpoch() != 0:
		return tx.stateLoss(t)
	}
	s, ok := tx.s.Share(t.GetId())
	pending := s.GetPendingSizeGib()
	if !ok || pending == 0 || pending != t.GetExpectedPendingSizeGib() {
		return false
	}
	next := changeShare(s)
	next.PendingSizeGib = 0
	switch {
	case t.GetCommitSize():
		next.SizeGib, next.ResizeStatus = pending, tarnv1.Status_STATUS_AVAILABLE
	case resizeEnd(t.GetResizeStatus()):
		next.ResizeStatus = t.GetResizeStatus()
	default:
		return false
	}
	tx.saveShare(s, next)
	return true
}

func resizeEnd(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_AVAILABLE, tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR,
		tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR:
		return true
	}
	return false
}

func (tx *txn) moveSnapshot(t *raftv1.SnapshotTransition) bool {
	snap, ok := tx.s.Snapshot(t.GetSnapshotId())
	inst, found := tx.s.InstanceOn(t.GetSnapshotId(), t.GetReplicaId())
	if !ok || !found {
		return false
	}
	if t.GetRemoved() {
		if snap.GetDeleting() {
			tx.removeInstance(inst)
		}
		return snap.GetDeleting()
	}
	taken, fits := tx.withGUID(snap, t)
	if !fits || !mayMoveInstance(taken, t.GetStatus()) {
		return false
	}
	tx.saveSnapshot(snap, taken)
	next := afterTransition(inst, t)
	if s, _ := tx.s.Share(snap.GetShareId()); Mirrored(s) {
		next.Guid = cmp.Or(next.GetGuid(), t.GetGuid())
	}
	tx.saveInstance(inst, next)
	return true
}

// withGUID returns the snapshot with the reported GUID, and whether the report is acceptable. The GUID
// is set once, and only from the owner. It is not accepted after a failover has committed its loss
// report: users must not come to rely on a snapshot that the report omits. The new owner takes the
// snapshot instead.
func (tx *txn) withGUID(snap *tarnv1.Snapshot, t *raftv1.SnapshotTransition) (*tarnv1.Snapshot, bool) {
	if t.GetGuid() == 0 || t.GetGuid() == snap.GetGuid() {
		return snap, true
	}
	s, _ := tx.s.Share(snap.GetShareId())
	if Mirrored(s) && snap.GetGuid() != 0 {
		return snap, true // each brick takes a snapshot of its own
	}
	told := tx.s.minVersion > baseVersion && isFencing(s) && s.GetFencing().GetLoss() != nil
	if snap.GetGuid() != 0 || s.GetFencing().GetOwnerReplicaId() != t.GetReplicaId() && !Mirrored(s) || told {
		return nil, false
	}
	next := proto.CloneOf(snap)
	next.Guid, next.TakenAt = t.GetGuid(), t.GetTakenAt()
	return next, true
}

func mayMoveInstance(snap *tarnv1.Snapshot, to tarnv1.Status) bool {
	switch to {
	case tarnv1.Status_STATUS_UNSPECIFIED:
		return true
	case tarnv1.Status_STATUS_AVAILABLE:
		return !snap.GetDeleting() && snap.GetGuid() != 0
	case tarnv1.Status_STATUS_ERROR:
		return !snap.GetDeleting()
	case tarnv1.Status_STATUS_MANAGE_ERROR:
		return !snap.GetDeleting() && snap.GetManagedFrom() != "" && snap.GetGuid() == 0
	case tarnv1.Status_STATUS_ERROR_DELETING:
		return snap.GetDeleting() && !snap.GetUnmanaging()
	case tarnv1.Status_STATUS_UNMANAGE_ERROR:
		return snap.GetUnmanaging()
	}
	return false
}

func afterTransition(i *tarnv1.SnapshotInstance, t *raftv1.SnapshotTransition) *tarnv1.SnapshotInstance {
	next := proto.CloneOf(i)
	if t.GetStatus() != tarnv1.Status_STATUS_UNSPECIFIED {
		next.Status = t.GetStatus()
	}
	if next.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		next.Progress = "100%"
	}
	if t.GetProviderLocation() != "" {
		next.ProviderLocation = t.GetProviderLocation()
	}
	return next
}

func (tx *txn) saveInstance(old, next *tarnv1.SnapshotInstance) {
	if proto.Equal(old, next) {
		return
	}
	next.UpdatedAt = tx.now
	tx.putInstance(next)
}

// Bounds of user messages. A recurring failure must not fill the table.
const (
	messageLife   = 30 * 24 * time.Hour
	messageRepeat = time.Hour
	expiryBatch   = 1000
)

func (tx *txn) addMessage(m *tarnv1.UserMessage) bool {
	if _, taken := tx.s.Message(m.GetId()); taken || m.GetId() == "" || m.GetProjectId() == "" || tx.isRecentDuplicate(m) {
		return false
	}
	tx.storeMessage(m)
	return true
}

func (tx *txn) storeMessage(m *tarnv1.UserMessage) {
	m.CreatedAt = tx.now
	if m.GetExpiresAt() == nil {
		m.ExpiresAt = timestamppb.New(tx.now.AsTime().Add(messageLife))
	}
	tx.boundMessages(m.GetProjectId())
	tx.putMessage(m)
	tx.note(KindMessage, m.GetId(), "", m.GetProjectId())
}

// isRecentDuplicate reports whether the same message was stored for the same resource within the last
// hour. Below Version7 only the detail id is compared, not the text.
func (tx *txn) isRecentDuplicate(m *tarnv1.UserMessage) bool {
	pivot := &tarnv1.UserMessage{ResourceId: m.GetResourceId(), DetailId: m.GetDetailId()}
	since := timestamppb.New(tx.now.AsTime().Add(-messageRepeat))
	for old := range tx.s.messages.from(messageBySubject, pivot, func(r *tarnv1.UserMessage) bool {
		return r.GetResourceId() == m.GetResourceId() && r.GetDetailId() == m.GetDetailId()
	}) {
		same := tx.s.minVersion < Version7 || old.GetUserMessage() == m.GetUserMessage()
		if same && compareTime(old.GetCreatedAt(), since) > 0 {
			return true
		}
	}
	return false
}

func (tx *txn) expireMessages() {
	gone := slices.Collect(func(yield func(*tarnv1.UserMessage) bool) {
		n := 0
		for m := range tx.s.messages.from(messageByExpiry, &tarnv1.UserMessage{}, func(m *tarnv1.UserMessage) bool {
			return compareTime(m.GetExpiresAt(), tx.now) <= 0
		}) {
			if n++; n > expiryBatch || !yield(m) {
				return
			}
		}
	})
	for _, m := range gone {
		tx.dropMessage(m)
	}
}
