package raftfsm

import (
	"cmp"
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A writable share has one replica or three, in the slots of its Mirror. Requests begin a change of
// the slots here, and the leader completes it in transition_mirror.go. The protocol is in
// docs/internals/design/0010-writable.md.

// MirrorSlots is the number of replicas of a writable share that is protected.
const MirrorSlots = 3

// The states of a slot.
const (
	SlotEmpty    = tarnv1.SlotState_SLOT_STATE_UNSPECIFIED
	SlotMarking  = tarnv1.SlotState_SLOT_STATE_MARKING
	SlotFilling  = tarnv1.SlotState_SLOT_STATE_FILLING
	SlotComplete = tarnv1.SlotState_SLOT_STATE_COMPLETE
	SlotLeaving  = tarnv1.SlotState_SLOT_STATE_LEAVING
)

// Mirrored reports whether a share is writable on all its replicas.
func Mirrored(s *tarnv1.Share) bool { return s.GetMirror() != nil }

// SlotOf returns the slot of a replica, or nil.
func SlotOf(s *tarnv1.Share, replicaID string) *tarnv1.MirrorSlot {
	for _, slot := range s.GetMirror().GetSlots() {
		if replicaID != "" && slot.GetReplicaId() == replicaID {
			return slot
		}
	}
	return nil
}

// InSlots returns the ids of the replicas whose slots have one of the states.
func InSlots(s *tarnv1.Share, states ...tarnv1.SlotState) (ids []string) {
	for _, slot := range s.GetMirror().GetSlots() {
		if slices.Contains(states, slot.GetState()) {
			ids = append(ids, slot.GetReplicaId())
		}
	}
	return ids
}

// Members returns the ids of the replicas that have a slot.
func Members(s *tarnv1.Share) []string {
	return InSlots(s, SlotMarking, SlotFilling, SlotComplete, SlotLeaving)
}

// NotForMirror returns the refusal of a feature that writable shares lack; nil for other shares.
func NotForMirror(s *tarnv1.Share, field, feature string) *Error {
	if !Mirrored(s) {
		return nil
	}
	return refuse(FailedPrecondition, field, "%s is not available for writable shares; it needs replication_type readable or dr", feature)
}

// startMirror validates a new writable share, and gives the first slot to its replica.
func (tx *txn) startMirror(s *tarnv1.Share, r *tarnv1.Replica) *Error {
	snap, _ := tx.s.Snapshot(s.GetSnapshotId())
	source, cloned := tx.s.Share(cmp.Or(snap.GetShareId(), s.GetOrigin().GetShareId()))
	switch {
	case cloned && Mirrored(source) != Mirrored(s):
		return refuse(FailedPrecondition, "share_type", "a share from a snapshot is writable if and only if the snapshot's share is; use that share's type, or copy the files")
	case !Mirrored(s):
		return nil
	case !writable(s):
		return refuse(InvalidArgument, "mirror", "needs replication_type writable")
	case r.GetManagedFrom() != "":
		return NotForMirror(s, "share_type", "manage")
	case s.GetOrigin() != nil:
		return NotForMirror(s, "from_share_id", "history")
	}
	s.Mirror = &tarnv1.Mirror{Quorum: 1, Revision: 1, Slots: []*tarnv1.MirrorSlot{{ReplicaId: r.GetId(), State: SlotComplete}, {}, {}}}
	return nil
}

// saveMembers stores next, whose slots, quorum or owner differ from those of old, under a new epoch.
// Hosts record the epoch, so that a state that was restored from a backup cannot revive old members.
func (tx *txn) saveMembers(old, next *tarnv1.Share) {
	m := next.GetMirror()
	m.Revision++
	m.OwnerLeaving = m.GetOwnerLeaving() || SlotOf(next, next.GetFencing().GetOwnerReplicaId()).GetState() != SlotComplete
	tx.nextEpoch(next.GetFencing(), 0)
	tx.saveShare(old, next)
}

// CheckJoin returns the refusal of a new replica for a writable share, or nil. replaces is the id of
// the replica whose slot it would take, or "".
func (s *state) CheckJoin(share *tarnv1.Share, replaces string) *Error {
	complete := InSlots(share, SlotComplete)
	switch slot := SlotOf(share, replaces); {
	case len(complete) == 0 || len(InSlots(share, SlotLeaving)) > 0:
		return refuse(FailedPrecondition, "share_id", "replicas of the share are being deleted; wait until they are gone")
	case Unsettled(share):
		return refuse(FailedPrecondition, "share_id", "the state was restored from a backup, and the share's replicas are not settled: `tarn share show` says what to do")
	case replaces == "" && len(Members(share)) > 1:
		return refuse(FailedPrecondition, "share_id", "a writable share has one replica or three, never a fourth; to move one: tarn replica create %s --replaces REPLICA", share.GetId())
	case replaces == "":
		return nil
	case slot == nil:
		return refuse(FailedPrecondition, "replaces", "replica %s is no member of the share", replaces)
	case len(Members(share)) == 1:
		return refuse(FailedPrecondition, "replaces", "the share has a single replica; add replicas, and then delete that one")
	case slot.GetState() == SlotComplete && len(complete) < MirrorSlots:
		return refuse(FailedPrecondition, "replaces", "a new replica is still being filled from it; wait until that one is active")
	}
	return s.checkReplaceable(share, replaces)
}

// checkReplaceable refuses to replace a working replica while another one may have to heal from it.
// A replica that is lost is replaced in any case, since nothing heals while a brick is missing.
func (s *state) checkReplaceable(share *tarnv1.Share, id string) *Error {
	old, _ := s.Replica(id)
	if !s.isWorking(old) {
		return nil
	}
	for _, other := range InSlots(share, SlotComplete) {
		if r, _ := s.Replica(other); !s.isWorking(r) {
			return refuse(FailedPrecondition, "replaces", "replica %s is not active and may have to heal from it; wait for that one, or replace it first", other)
		}
	}
	return s.CheckSnapshotsStay(share, id)
}

// isWorking reports whether a replica is active, and on a host that is up.
func (s *state) isWorking(r *tarnv1.Replica) bool {
	h, _ := s.Host(r.GetHostId())
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && h.GetState() == tarnv1.HostState_HOST_STATE_UP
}

// CheckSnapshotsStay refuses to remove replicas that have the only instances of a snapshot. A replica
// of a writable share has only the snapshots that were taken while it was active.
func (s *state) CheckSnapshotsStay(share *tarnv1.Share, going ...string) *Error {
	for snap := range s.SnapshotsOfShare(share.GetId()) {
		var goes, stays bool
		for i := range s.InstancesOfSnapshot(snap.GetId()) {
			if i.GetStatus() == tarnv1.Status_STATUS_AVAILABLE && SlotOf(share, i.GetReplicaId()) != nil {
				among := slices.Contains(going, i.GetReplicaId())
				goes, stays = goes || among, stays || !among
			}
		}
		if goes && !stays {
			return refuse(FailedPrecondition, "id", "no remaining replica has snapshot %s; make a share from it if it is needed, and then run: tarn snapshot delete %s",
				cmp.Or(snap.GetName(), snap.GetId()), snap.GetId())
		}
	}
	return nil
}

// joinMirror adds the second and third replica to a writable share, or replaces one of three.
func (tx *txn) joinMirror(s *tarnv1.Share, c *raftv1.CreateReplica) (*tarnv1.Replica, *Error) {
	if err := tx.s.CheckJoin(s, c.GetReplaces()); err != nil {
		return nil, err
	}
	next, joining := changeShare(s), []*tarnv1.Replica{c.GetReplica(), c.GetCompanion()}
	old, replacing := tx.s.Replica(c.GetReplaces())
	if replacing {
		joining = joining[:1]
		SlotOf(next, old.GetId()).Reset()
		tx.dismiss(old, func(r *tarnv1.Replica) { r.Replaced = true })
	} else if err := tx.checkReplicable(s); err != nil {
		return nil, err
	}
	if err := tx.checkQuota(s, replicaUse(s, int64(len(joining)))); err != nil {
		return nil, err
	}
	for i, asked := range joining {
		if err := tx.fillSlot(next, asked, i > 0 || old.GetCompanion()); err != nil {
			return nil, err
		}
	}
	tx.saveMembers(s, next)
	r, _ := tx.s.Replica(c.GetReplica().GetId())
	return r, nil
}

// fillSlot stores a new replica, and gives it the first empty slot of next, an unpublished clone.
func (tx *txn) fillSlot(next *tarnv1.Share, asked *tarnv1.Replica, companion bool) *Error {
	if _, taken := tx.s.Replica(asked.GetId()); taken || asked.GetId() == "" {
		return refuse(InvalidArgument, "id", "a writable share needs a second and a third replica, each with a new id")
	}
	host, pool, err := tx.placement(asked)
	if err != nil {
		return err
	}
	if err := cmp.Or(tx.checkBrick(next, asked, host, pool), tx.checkMetadataFits(nil, asked.GetMetadata()), tx.connectReplica(next, asked, host)); err != nil {
		return err
	}
	r := tx.newReplica(asked, next, host)
	r.ReplicaState, r.Companion = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC, companion
	tx.putReplica(r)
	slots := next.GetMirror().GetSlots()
	slot := slots[slices.IndexFunc(slots, func(s *tarnv1.MirrorSlot) bool { return s.GetState() == SlotEmpty })]
	slot.ReplicaId, slot.State = r.GetId(), SlotMarking
	return nil
}

// checkBrick validates a new replica of a writable share and its place.
func (tx *txn) checkBrick(s *tarnv1.Share, asked *tarnv1.Replica, h *tarnv1.Host, p *tarnv1.Pool) *Error {
	switch {
	case asked.GetManagedFrom() != "" || unknownOf(s, asked.GetId()) != nil:
		return NotForMirror(s, "from_dataset", "manage")
	case asked.GetKeep() != "":
		return NotForMirror(s, "keep", "history")
	case !slices.Contains(p.GetReplicationTypes(), tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE):
		return refuse(FailedPrecondition, "pool", "pool %s does not offer writable replication; place elsewhere", fullName(h, p.GetName()))
	}
	for _, id := range Members(s) {
		if r, _ := tx.s.Replica(id); r.GetHostId() == h.GetId() || tx.s.domainOf(r) != p.GetReplicationDomain() {
			return refuse(FailedPrecondition, "pool", "the replicas of a writable share need three hosts in one replication domain; place elsewhere")
		}
	}
	return nil
}

// dismiss marks a replica of a writable share for deletion, and applies edit to it.
func (tx *txn) dismiss(r *tarnv1.Replica, edit func(*tarnv1.Replica)) *tarnv1.Replica {
	next := tx.changeReplica(r)
	next.Status, next.ManualReset = tarnv1.Status_STATUS_DELETING, nil
	next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	edit(next)
	tx.putReplica(next)
	return next
}

// leaveMirror deletes a replica of a writable share, and a second one with it, so that one remains.
// Force does not wait for silent hosts; their data are then kept aside.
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
		going = slices.DeleteFunc(Members(s), func(id string) bool { return id == stays.GetId() })
		next := withLeaving(s, going)
		next.Fencing.Epoch = highestEpoch(next.GetFencing())
		settle(next.GetFencing()) // after a restore, the operator has now chosen the members
		tx.saveMembers(s, next)
	}
	for _, id := range going {
		other, _ := tx.s.Replica(id)
		tx.dismiss(other, func(r *tarnv1.Replica) { r.ForceDelete = r.GetForceDelete() || force })
	}
	r, _ = tx.s.Replica(r.GetId())
	return r, nil
}

// withLeaving returns a clone of s in which the given replicas leave their slots. A brick that has
// never run has nothing to hand over, and loses its slot at once.
func withLeaving(s *tarnv1.Share, going []string) *tarnv1.Share {
	next := changeShare(s)
	for _, id := range going {
		if slot := SlotOf(next, id); slot.GetState() == SlotMarking {
			slot.Reset()
		} else {
			slot.State = SlotLeaving
		}
	}
	return next
}

// Survivor returns the replica of a writable share that remains if r is deleted: the oldest other one
// that was asked for. With force a working companion is preferred to one that does not work.
func (s *state) Survivor(share *tarnv1.Share, r *tarnv1.Replica, force bool) (*tarnv1.Replica, *Error) {
	others := slices.DeleteFunc(s.ReplicasOfShare(share.GetId()), func(o *tarnv1.Replica) bool {
		return o.GetId() == r.GetId() || SlotOf(share, o.GetId()).GetState() != SlotComplete
	})
	rank := func(o *tarnv1.Replica) int {
		n := 0
		if o.GetCompanion() {
			n++
		}
		if force && !s.isWorking(o) {
			n += 2
		}
		return n
	}
	if len(others) == 0 {
		return nil, refuse(FailedPrecondition, "id", "this is the last active replica; wait until the others are active, or delete the share")
	}
	stays := slices.MinFunc(others, func(a, b *tarnv1.Replica) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), compareTime(a.GetCreatedAt(), b.GetCreatedAt()))
	})
	switch {
	case force:
		return stays, nil
	case Unsettled(share):
		return nil, refuse(FailedPrecondition, "id", "the state was restored from a backup, and the share's replicas are not settled: `tarn share show` says what to do")
	case !s.isWorking(stays):
		return nil, refuse(FailedPrecondition, "id", "only replica %s would remain, and it is not active or its host is down; wait for it, or delete that one instead", stays.GetId())
	}
	return stays, s.CheckSnapshotsStay(share, slices.DeleteFunc(Members(share), func(id string) bool { return id == stays.GetId() })...)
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
	return SlotOf(s, replicaID) != nil || len(Members(s)) > 0 && s.GetFencing().GetOwnerReplicaId() == replicaID
}
