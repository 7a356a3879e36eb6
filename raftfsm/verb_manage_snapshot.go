package raftfsm

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// initialInstanceStatus returns the status of a new snapshot instance. An adopted snapshot has only
// one instance, because a share with secondaries cannot adopt snapshots.
func initialInstanceStatus(snap *tarnv1.Snapshot) tarnv1.Status {
	if snap.GetManagedFrom() != "" && snap.GetGuid() == 0 {
		return tarnv1.Status_STATUS_MANAGE_STARTING
	}
	return tarnv1.Status_STATUS_CREATING
}

// UserSnapshotPrefix, followed by the snapshot's id, is the ZFS name of a user's snapshot. The name
// stays after the snapshot is unmanaged.
const UserSnapshotPrefix = "tarn-user-"

// checkManagedSnapshot validates the adoption of the ZFS snapshot from. Besides Manila's rules, it
// refuses tarn's internal snapshots and those that are already adopted.
func (tx *txn) checkManagedSnapshot(s *tarnv1.Share, from string) *Error {
	if from == "" {
		return nil
	}
	id, usersOwn := strings.CutPrefix(from, UserSnapshotPrefix)
	usersOwn = usersOwn && tx.s.minVersion >= Version8
	if _, managed := tx.s.Snapshot(id); usersOwn && managed {
		return refuse(AlreadyExists, "managed_from", "%q is the snapshot %s already", from, id)
	}
	if strings.HasPrefix(from, "tarn.") || strings.HasPrefix(from, "tarn-") && !usersOwn || strings.ContainsAny(from, "@/#") {
		return refuse(InvalidArgument, "managed_from", "%q is tarn's own, or no name of a snapshot", from)
	}
	if n := tx.s.countReplicas(s.GetId()); n > 1 {
		return refuseFor(cause.HasReplicas, "share_id", "share has replicas, %d in all; manage its snapshots before it gets them", n)
	}
	for snap := range tx.s.SnapshotsOfShare(s.GetId()) {
		if snap.GetManagedFrom() == from {
			return refuse(AlreadyExists, "managed_from", "snapshot %s was made of %s already", snap.GetId(), from)
		}
	}
	return nil
}

// unmanageSnapshot marks a snapshot for release from tarn. An adopted snapshot gets its former ZFS
// name back; one that tarn took keeps its name.
func (tx *txn) unmanageSnapshot(c *raftv1.UnmanageSnapshot) (*tarnv1.Snapshot, *Error) {
	snap, err := atRevision("snapshot", tx.s.Snapshot, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	if err := tx.checkSnapshotUnmanageable(snap); err != nil {
		return nil, err
	}
	next := proto.CloneOf(snap)
	next.Deleting, next.Unmanaging = true, true
	next = tx.saveSnapshot(snap, next)
	for i := range tx.s.InstancesOfSnapshot(snap.GetId()) {
		tx.condemnInstance(next, i, false)
		break // the share has only one replica
	}
	return next, nil
}

func (tx *txn) checkSnapshotUnmanageable(snap *tarnv1.Snapshot) *Error {
	if s, _ := tx.s.Share(snap.GetShareId()); Mirrored(s) {
		return tx.s.CheckMethod("UnmanageSnapshot", "id", s)
	}
	if n := tx.s.countReplicas(snap.GetShareId()); n > 1 {
		return refuseFor(cause.HasReplicas, "id", "the snapshot's share has replicas, %d in all; its snapshots can be deleted, not unmanaged", n)
	}
	if snap.GetDeleting() && !snap.GetUnmanaging() {
		return refuseFor(cause.Deleted, "status", "the snapshot is being deleted")
	}
	return tx.checkSnapshotDeletable(snap, false)
}
