package reconcile

import (
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Each brick of a writable share takes a snapshot of its own. It first raises its barrier, which holds
// back the replies to synced writes, and lowers it when all bricks are done. So all instances have the
// same acknowledged writes.

// nextSnapshotStep returns the step that begins or ends the taking of a snapshot, if one is due.
func (r *round) nextSnapshotStep(s *shareFacts) (raftv1.MirrorStep, string) {
	taking := s.GetMirror().GetSnapshotId()
	for i := range s.snapshots {
		switch snap := &s.snapshots[i]; {
		case len(snap.pending()) == 0:
		case taking == snap.GetId():
			r.dropInstances(snap, func(id string) bool { return r.brick(s, id) == nil })
			return noStep, ""
		case taking == "" && r.chooseTakers(s, snap):
			return raftv1.MirrorStep_MIRROR_STEP_BEGIN_SNAPSHOT, snap.GetId()
		}
	}
	if taking != "" {
		return raftv1.MirrorStep_MIRROR_STEP_END_SNAPSHOT, ""
	}
	return noStep, ""
}

// pending returns the replicas that have yet to take the snapshot, sorted.
func (snap *snapshotFacts) pending() (ids []string) {
	for id, inst := range snap.on {
		if inst.GetStatus() == tarnv1.Status_STATUS_CREATING {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// chooseTakers reports whether the snapshot can be taken now: each active replica is known to have all
// writes from before the request. It gives up the instances of the other replicas.
func (r *round) chooseTakers(s *shareFacts, snap *snapshotFacts) bool {
	seen := r.witnesses(s)
	behind := func(id string) bool {
		return !seen.vouchFor(s, id) || raftfsm.SlotOf(s.Share, id).GetState() != raftfsm.SlotComplete
	}
	takers := 0
	for _, id := range snap.pending() {
		if !behind(id) {
			takers++
		} else if s.replica(id).GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			return false
		}
	}
	if takers > 0 {
		r.dropInstances(snap, behind)
	}
	return takers > 0
}

// dropInstances sets the pending instances on the selected replicas to error.
func (r *round) dropInstances(snap *snapshotFacts, selected func(replicaID string) bool) {
	for _, id := range snap.pending() {
		if selected(id) {
			r.batch.Snapshots = append(r.batch.Snapshots, &raftv1.SnapshotTransition{SnapshotId: snap.GetId(), ReplicaId: id, Status: tarnv1.Status_STATUS_ERROR})
		}
	}
}

// trackOwnSnapshot fills in t from a brick's report about its own snapshot.
func trackOwnSnapshot(inst *tarnv1.SnapshotInstance, said *tarnv1.SnapshotReport, t *raftv1.SnapshotTransition) {
	switch status := inst.GetStatus(); {
	case said.GetPresent() && status != tarnv1.Status_STATUS_AVAILABLE && (status == tarnv1.Status_STATUS_CREATING || said.GetGuid() == inst.GetGuid()):
		t.Status, t.Guid, t.TakenAt, t.ProviderLocation = tarnv1.Status_STATUS_AVAILABLE, said.GetGuid(), said.GetTakenAt(), said.GetProviderLocation()
	case said.GetPresent():
	case status == tarnv1.Status_STATUS_CREATING && said.GetError() != "", status == tarnv1.Status_STATUS_AVAILABLE && said.GetGuid() != 0:
		t.Status = tarnv1.Status_STATUS_ERROR
	}
}
