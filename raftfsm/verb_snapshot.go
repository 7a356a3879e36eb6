package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (tx *txn) createSnapshot(c *raftv1.CreateSnapshot) (*tarnv1.Snapshot, *Error) {
	asked := c.GetSnapshot()
	if asked.GetId() == "" {
		return nil, refuse(InvalidArgument, "id", "must be set")
	}
	mine, _ := tx.s.Share(asked.GetShareId())
	old, exists := tx.s.Snapshot(asked.GetId())
	if exists && !tx.isForeign(old.GetProjectId(), mine.GetProjectId()) {
		if !sameByVersion(tx.s, SameSnapshot, sameSnapshot6)(old, asked) {
			return nil, refuse(AlreadyExists, "id", "snapshot %q exists with other content", asked.GetId())
		}
		return old, nil
	}
	s, ok := tx.s.Share(asked.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", asked.GetShareId())
	}
	if err := cmp.Or(tx.checkSnapshottable(s, asked), tx.s.checkCaughtUp(asked)); err != nil {
		return nil, err
	}
	snap := &tarnv1.Snapshot{
		Id: asked.GetId(), ShareId: s.GetId(), ProjectId: s.GetProjectId(), UserId: asked.GetUserId(),
		Name: asked.GetName(), Description: asked.GetDescription(), SizeGib: s.GetSizeGib(),
		ShareProto: s.GetShareProto(), Metadata: asked.GetMetadata(), CreatedAt: tx.now, ManagedFrom: asked.GetManagedFrom(),
	}
	if IsMember(s) {
		snap.GroupSnapshotId, snap.GroupSize = asked.GetGroupSnapshotId(), asked.GetGroupSize()
	}
	if asked.GetFromHistory() {
		snap.FromHistory, snap.Guid, snap.TakenAt = true, asked.GetGuid(), asked.GetTakenAt()
	}
	if err := tx.checkQuotaOf(snap.GetProjectId(), snap.GetUserId(), s.GetShareTypeId(), snapshotUse(snap)); err != nil {
		return nil, err
	}
	if exists {
		return nil, refuseForeign()
	}
	tx.putSnapshot(snap)
	if Mirrored(s) {
		tx.reviseMirror(s, changeShare(s))
	}
	return snap, tx.spreadInstances(snap, c.GetInstanceIds())
}

func (tx *txn) checkSnapshottable(s *tarnv1.Share, asked *tarnv1.Snapshot) *Error {
	if !s.GetSnapshotSupport() {
		return refuseFor(cause.Unsupported, "share_id", "%s", tx.wording(
			"the share has no snapshot_support; an operator can give it that: tarn share set "+s.GetId()+" --spec snapshot_support=true",
			"the type of the share has no snapshot_support"))
	}
	if err := checkNotDeleted("share_id", s); err != nil {
		return err
	}
	if st := tx.s.ShareStatus(s); st != tarnv1.Status_STATUS_AVAILABLE {
		return refuseFor(cause.OfStatus(st), "share_id", "share is %s; take the snapshot when it is available", statusWord(st))
	}
	if err := tx.checkSnapshotSource(s, asked); err != nil {
		return err
	}
	if err := tx.checkNames(asked.GetName(), asked.GetDescription()); err != nil {
		return err
	}
	if err := checkMetadata(asked.GetMetadata()); err != nil {
		return err
	}
	return tx.checkMetadataFits(nil, asked.GetMetadata())
}

// spreadInstances gives every replica of the share its instance of a new snapshot. In a writable share
// only the complete bricks get one.
func (tx *txn) spreadInstances(snap *tarnv1.Snapshot, ids map[string]string) *Error {
	s, _ := tx.s.Share(snap.GetShareId())
	for _, r := range tx.s.ReplicasOfShare(snap.GetShareId()) {
		if Mirrored(s) && SlotOf(s, r.GetId()).GetState() != SlotComplete || MayBeAway(r) {
			continue
		}
		id := ids[r.GetId()]
		if id == "" {
			return refuse(Aborted, "instance_ids", "replica %s was made meanwhile; read the share again and retry", r.GetId())
		}
		if err := tx.addInstance(id, snap, r.GetId()); err != nil {
			return err
		}
	}
	return nil
}

func (tx *txn) updateSnapshot(c *raftv1.UpdateSnapshot) (*tarnv1.Snapshot, *Error) {
	old, err := atRevision("snapshot", tx.s.Snapshot, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	if err := tx.checkNames(c.GetName(), c.GetDescription()); err != nil {
		return nil, err
	}
	metadata, err := changeMetadata(old.GetMetadata(), c.GetMetadata())
	if err == nil {
		err = tx.checkMetadataFits(old.GetMetadata(), metadata)
	}
	if err != nil {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.Metadata = metadata
	if c.Name != nil {
		next.Name = c.GetName()
	}
	if c.Description != nil {
		next.Description = c.GetDescription()
	}
	return tx.saveSnapshot(old, next), nil
}

func (tx *txn) saveSnapshot(old, next *tarnv1.Snapshot) *tarnv1.Snapshot {
	if proto.Equal(old, next) {
		return old
	}
	next.UpdatedAt = tx.now
	tx.putSnapshot(next)
	return next
}

// deleteSnapshot marks a snapshot for deletion; its record is removed with its last instance. Force
// accepts any status and does not wait for hosts that are down.
func (tx *txn) deleteSnapshot(c *raftv1.DeleteSnapshot) (*tarnv1.Snapshot, *Error) {
	snap, ok := tx.s.Snapshot(c.GetId())
	if !ok {
		return nil, missing("id", "snapshot", c.GetId())
	}
	if err := tx.checkSnapshotDeletable(snap, c.GetForce()); err != nil {
		return nil, err
	}
	if !snap.GetDeleting() {
		tx.noteDeletion(snap)
	}
	next := proto.CloneOf(snap)
	next.Deleting = true
	next = tx.saveSnapshot(snap, next)
	for _, i := range slices.Collect(tx.s.InstancesOfSnapshot(snap.GetId())) {
		tx.condemnInstance(next, i, c.GetForce())
	}
	if share, _ := tx.s.Share(snap.GetShareId()); tx.s.minVersion >= Version12 {
		tx.passLostCopies(share)
	}
	tx.sweepSnapshot(snap.GetId())
	return next, nil
}

func (tx *txn) checkSnapshotDeletable(snap *tarnv1.Snapshot, force bool) *Error {
	if s, _ := tx.s.Share(snap.GetShareId()); revertNeeds(s, snap.GetGuid()) {
		return refuseFor(cause.Busy, "id", "the share is being reverted to the snapshot; wait until it is available")
	}
	st := tx.s.SnapshotStatus(snap)
	if st != tarnv1.Status_STATUS_AVAILABLE && st != tarnv1.Status_STATUS_ERROR && st != tarnv1.Status_STATUS_MANAGE_ERROR &&
		!snap.GetDeleting() && !force {
		return refuseFor(cause.OfStatus(st), "status", "snapshot is %s; wait until it is available, or force the deletion", statusWord(st))
	}
	return tx.checkNotCloning("id", snap)
}

// checkNotCloning returns a refusal while a share is being created from the snapshot.
func (tx *txn) checkNotCloning(field string, snap *tarnv1.Snapshot) *Error {
	for clone := range tx.s.SharesFromSnapshot(snap.GetId()) {
		for r := range tx.s.replicasOf(clone.GetId()) {
			if r.GetStatus() == tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT {
				return refuseFor(cause.Busy, field, "share %s is being made from the snapshot; wait until it is available", clone.GetId())
			}
		}
	}
	return nil
}

// condemnInstance marks an instance for deletion or release by its host. It drops the record at once
// if the snapshot cannot exist on that replica, or if force is set and the host is down.
func (tx *txn) condemnInstance(snap *tarnv1.Snapshot, i *tarnv1.SnapshotInstance, force bool) {
	s, _ := tx.s.Share(snap.GetShareId())
	r, _ := tx.s.Replica(i.GetReplicaId())
	h, _ := tx.s.Host(r.GetHostId())
	neverTaken := snap.GetGuid() == 0 && s.GetFencing().GetOwnerReplicaId() != r.GetId() && !Mirrored(s)
	if neverTaken || (force && h.GetState() != tarnv1.HostState_HOST_STATE_UP) {
		tx.dropInstance(i)
		return
	}
	leaving := tarnv1.Status_STATUS_DELETING
	if snap.GetUnmanaging() {
		leaving = tarnv1.Status_STATUS_UNMANAGE_STARTING
	}
	if i.GetStatus() == leaving {
		return
	}
	next := proto.CloneOf(i)
	next.Status, next.UpdatedAt = leaving, tx.now
	tx.putInstance(next)
}

// removeInstance deletes an instance, and with the last one also a snapshot that is being deleted.
func (tx *txn) removeInstance(i *tarnv1.SnapshotInstance) {
	tx.dropInstance(i)
	tx.sweepSnapshot(i.GetSnapshotId())
}

func (tx *txn) sweepSnapshot(id string) {
	snap, ok := tx.s.Snapshot(id)
	if !ok || !snap.GetDeleting() {
		return
	}
	if _, left := first(tx.s.InstancesOfSnapshot(id)); !left {
		tx.dropSnapshot(snap)
	}
}
