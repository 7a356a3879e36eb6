package raftfsm

import (
	"cmp"
	"slices"

	"tarn/internal/cause"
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

// Bricks returns the ids of the replicas that have a slot.
func Bricks(s *tarnv1.Share) []string {
	return InSlots(s, SlotMarking, SlotFilling, SlotComplete, SlotLeaving)
}

// startMirror validates a new writable share, and gives the first slot to its replica.
func (tx *txn) startMirror(s *tarnv1.Share, r *tarnv1.Replica) *Error {
	snap, _ := tx.s.Snapshot(s.GetSnapshotId())
	source, cloned := tx.s.Share(cmp.Or(snap.GetShareId(), s.GetOrigin().GetShareId()))
	switch {
	case cloned && Mirrored(source) != Mirrored(s):
		return refuseFor(cause.Unsupported, "share_type", "a share from a snapshot is writable if and only if the snapshot's share is; use that share's type, or copy the files")
	case !Mirrored(s):
		return nil
	case !writable(s):
		return refuse(InvalidArgument, "mirror", "needs replication_type writable")
	case r.GetManagedFrom() != "":
		return tx.s.CheckMethod("ManageShare", "share_type", s)
	case s.GetOrigin() != nil:
		return tx.s.CheckMethod("CreateShare from_share_id", "from_share_id", s)
	}
	s.Mirror = &tarnv1.Mirror{Quorum: 1, Revision: 1, Slots: []*tarnv1.MirrorSlot{{ReplicaId: r.GetId(), State: SlotComplete}, {}, {}}}
	return nil
}

// saveBricks stores next, whose slots, quorum or owner differ from those of old, under a new epoch.
// Hosts record the epoch, so that a state that was restored from a backup cannot revive old members.
func (tx *txn) saveBricks(old, next *tarnv1.Share) {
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
		return refuseFor(cause.Busy, "share_id", "replicas of the share are being deleted; wait until they are gone")
	case Unsettled(share):
		return refuseUnsettled("share_id")
	case replaces == "" && len(Bricks(share)) > 1:
		return refuseFor(cause.Unsupported, "share_id", "a writable share has one replica or three, never a fourth; to move one: tarn replica create %s --replaces REPLICA", share.GetId())
	case replaces == "":
		return nil
	case slot == nil:
		return refuseFor(cause.Conflict, "replaces", "replica %s is no member of the share", replaces)
	case len(Bricks(share)) == 1:
		return refuseFor(cause.Unsupported, "replaces", "the share has a single replica; add replicas, and then delete that one")
	case slot.GetState() == SlotComplete && len(complete) < MirrorSlots:
		return refuseFor(cause.NotInSync, "replaces", "a new replica is still being filled from it; wait until that one is active")
	}
	return s.checkReplaceable(share, replaces)
}

// checkReplaceable refuses to replace a complete brick while another one may have to heal from it, or
// needs it for a quorum. A brick that is lost is replaced in any case: nothing heals without it.
func (s *state) checkReplaceable(share *tarnv1.Share, id string) *Error {
	if old, _ := s.Replica(id); s.isLost(old) || SlotOf(share, id).GetPartial() {
		return nil
	}
	for _, other := range InSlots(share, SlotComplete) {
		if r, _ := s.Replica(other); other != id && !s.isWorking(r) {
			return refuseFor(cause.NotInSync, "replaces", "replica %s is not active and may have to heal from it; wait for that one, or replace it first", other)
		}
	}
	return s.CheckSnapshotsStay(share, id)
}

// isLost reports whether a replica is in error, or its host or pool is down.
func (s *state) isLost(r *tarnv1.Replica) bool {
	h, _ := s.Host(r.GetHostId())
	p, ok := poolOf(h, r.GetPool())
	return !ok || !slices.Contains([]string{"", "ONLINE", "DEGRADED"}, p.GetHealth()) ||
		h.GetState() != tarnv1.HostState_HOST_STATE_UP || r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ERROR
}

// isWorking reports whether a replica is active, and not lost.
func (s *state) isWorking(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && !s.isLost(r)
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
			return refuseFor(cause.WouldLoseData, "id", "no remaining replica has snapshot %s; make a share from it if it is needed, and then run: tarn snapshot delete %s",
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
	tx.saveBricks(s, next)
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
	slot.ReplicaId, slot.State, slot.Partial = r.GetId(), SlotMarking, true
	return nil
}

// checkBrick validates a new replica of a writable share and its place.
func (tx *txn) checkBrick(s *tarnv1.Share, asked *tarnv1.Replica, h *tarnv1.Host, p *tarnv1.Pool) *Error {
	switch {
	case asked.GetManagedFrom() != "" || unknownOf(s, asked.GetId()) != nil:
		return tx.s.CheckMethod("CreateReplica from_dataset", "from_dataset", s)
	case asked.GetKeep() != "":
		return tx.s.CheckMethod("SetReplicaKeep", "keep", s)
	case !slices.Contains(p.GetReplicationTypes(), tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE):
		return refuseFor(cause.NoPlace, "pool", "pool %s does not offer writable replication; place elsewhere", fullName(h, p.GetName()))
	}
	for _, id := range Bricks(s) {
		if r, _ := tx.s.Replica(id); r.GetHostId() == h.GetId() || tx.s.domainOf(r) != p.GetReplicationDomain() {
			return refuseFor(cause.NoPlace, "pool", "the replicas of a writable share need three hosts in one replication domain; place elsewhere")
		}
	}
	return nil
}
