package reconcile

import (
	"slices"
	"time"

	"tarn/controlplane/observe"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// The steps of a writable share's mirror rest on one fact: an acknowledged write is on a majority of
// the bricks, and those bricks record each brick that lacks it. See
// docs/internals/design/0010-writable.md.

const noStep = raftv1.MirrorStep_MIRROR_STEP_UNSPECIFIED

// stepMirror adds the next step of a writable share's mirror to the batch, if one is due.
func (r *round) stepMirror(s *shareFacts) {
	if len(raftfsm.Bricks(s.Share)) == 0 || raftfsm.Unsettled(s.Share) {
		return
	}
	r.forgetEndedDrain(s)
	for _, next := range []func(*shareFacts) (raftv1.MirrorStep, string){r.nextOwnerStep, r.nextSnapshotStep, r.nextSlotStep} {
		if step, id := next(s); step != noStep {
			r.batch.Shares = append(r.batch.Shares, &raftv1.ShareTransition{Id: s.GetId(), Mirror: &raftv1.MirrorChange{
				ExpectedRevision: s.GetMirror().GetRevision(), Step: step, Id: id,
			}})
			return
		}
	}
}

// replica returns the share's replica with the given id, or nil.
func (s *shareFacts) replica(id string) *tarnv1.Replica {
	if i := slices.IndexFunc(s.replicas, func(rep *tarnv1.Replica) bool { return rep.GetId() == id }); i >= 0 {
		return s.replicas[i]
	}
	return nil
}

// brick returns the report of a replica whose brick runs on a host that is not silent; otherwise nil.
func (r *round) brick(s *shareFacts, id string) *tarnv1.ReplicaReport {
	report := s.report(id)
	if _, silent := r.hostSilence(s.replica(id).GetHostId()); silent || !report.GetMirror().GetBrickRunning() {
		return nil
	}
	return report
}

// witnesses returns the reports of the running bricks that have the mirror's current revision, by
// replica. Their backlogs were counted after the last change of the mirror.
func (r *round) witnesses(s *shareFacts) reports {
	all := reports{}
	for _, id := range raftfsm.Bricks(s.Share) {
		if report := r.brick(s, id); report != nil && report.GetMirror().GetRevision() == s.GetMirror().GetRevision() {
			all[id] = report
		}
	}
	return all
}

// reports holds the reports of bricks by replica id.
type reports map[string]*tarnv1.ReplicaReport

// include reports whether all the replicas have a report.
func (all reports) include(ids []string) bool {
	return !slices.ContainsFunc(ids, func(id string) bool { return all[id] == nil })
}

// blame reports whether a brick has writes that the given replica lacks.
func (all reports) blame(id string) bool {
	for _, report := range all {
		if observe.BacklogFor(report, id) != nil {
			return true
		}
	}
	return false
}

// vouchFor reports whether a replica has every acknowledged write: it reports as one of a quorum, and no
// brick blames it. A partial brick does not count, so while there is one, all others have to report.
func (all reports) vouchFor(s *shareFacts, id string) bool {
	whole, heard := 0, 0
	for _, slot := range s.GetMirror().GetSlots() {
		if slot.GetState() == raftfsm.SlotEmpty || slot.GetPartial() {
			continue
		}
		if whole++; all[slot.GetReplicaId()] != nil {
			heard++
		}
	}
	return all[id] != nil && heard >= min(whole, int(s.GetMirror().GetQuorum())) && !all.blame(id)
}

// nextSlotStep returns the step that brings new bricks in, or takes leaving ones out.
func (r *round) nextSlotStep(s *shareFacts) (raftv1.MirrorStep, string) {
	seen, quorum := r.witnesses(s), s.GetMirror().GetQuorum()
	marking, filling := raftfsm.InSlots(s.Share, raftfsm.SlotMarking), raftfsm.InSlots(s.Share, raftfsm.SlotFilling)
	unborn := func(id string) bool { return s.replica(id).GetLaunchedAt() == nil }
	switch {
	case !seen.include(raftfsm.InSlots(s.Share, raftfsm.SlotComplete)):
	case len(marking) > 0:
		if !slices.ContainsFunc(marking, unborn) {
			return raftv1.MirrorStep_MIRROR_STEP_FILL, ""
		}
	case len(filling) == 0:
		return r.nextLeavingStep(s, seen), ""
	case !seen.include(filling) || slices.ContainsFunc(filling, seen.blame):
	case quorum == 1:
		return raftv1.MirrorStep_MIRROR_STEP_RAISE_QUORUM, ""
	default:
		return raftv1.MirrorStep_MIRROR_STEP_COMPLETE, ""
	}
	return noStep, ""
}

// nextLeavingStep lowers the quorum, and then releases the leaving bricks, when the remaining brick is
// known to have every write. Force goes on without that knowledge if a brick is missing, because
// nothing heals then; the leaving bricks are kept aside in that case.
func (r *round) nextLeavingStep(s *shareFacts, seen reports) raftv1.MirrorStep {
	leaving := raftfsm.InSlots(s.Share, raftfsm.SlotLeaving)
	if len(leaving) == 0 || r.awaitsReports(s) {
		return noStep
	}
	stays := raftfsm.InSlots(s.Share, raftfsm.SlotComplete)[0]
	running := slices.DeleteFunc(raftfsm.Bricks(s.Share), func(id string) bool { return r.brick(s, id) == nil })
	forced := s.replica(leaving[0]).GetForceDelete() && len(running) < raftfsm.MirrorSlots && seen.include(running)
	switch {
	case !forced && !seen.vouchFor(s, stays):
		return noStep
	case s.GetMirror().GetQuorum() > 1:
		return raftv1.MirrorStep_MIRROR_STEP_LOWER_QUORUM
	}
	return raftv1.MirrorStep_MIRROR_STEP_RELEASE
}

// healPatience is how old a backlog may be before its replica is out_of_sync. Most short backlogs heal
// by themselves, and are not worth two entries in the log.
const healPatience = 2 * time.Second

// brickState returns the measured replica_state of a writable share's replica. While that is unknown,
// as after a change of leader, it returns the stored one.
func (r *round) brickState(s *shareFacts, rep *tarnv1.Replica) tarnv1.ReplicaState {
	id, seen := rep.GetId(), r.witnesses(s)
	complete := raftfsm.SlotOf(s.Share, id).GetState() == raftfsm.SlotComplete
	switch {
	case fatal(s.report(id)):
		return tarnv1.ReplicaState_REPLICA_STATE_ERROR
	case complete && seen.vouchFor(s, id):
		return tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	case !complete, r.obs.Missed(rep.GetHostId()), r.brick(s, id) == nil && r.idleFor(s, id) > r.obs.TTL:
		return tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	}
	for _, report := range seen {
		if observe.BacklogFor(report, id).GetAge().AsDuration() > healPatience {
			return tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
		}
	}
	return rep.GetReplicaState()
}

// idleFor returns for how long a replica's host has reported that it serves no clients.
func (r *round) idleFor(s *shareFacts, id string) time.Duration {
	if seen := s.heard(id); seen != nil && !seen.Stale && !seen.Idle.IsZero() {
		return r.obs.Now.Sub(seen.Idle)
	}
	return 0
}

// updateBrickState sets the replica_state of a writable share's replica in t. The last active replica
// stays active, since Manila's clients expect one.
func (r *round) updateBrickState(s *shareFacts, rep *tarnv1.Replica, t *raftv1.ReplicaTransition) {
	another := slices.ContainsFunc(s.replicas, func(o *tarnv1.Replica) bool {
		return o != rep && o.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	})
	if want := r.brickState(s, rep); want != rep.GetReplicaState() && (another || want == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE) {
		t.ReplicaState = want
	}
}

// brickWorks reports whether a replica of a writable share does the job of its slot. The first replica
// has to serve clients, and a new one has to have its brick's directory.
func (s *shareFacts) brickWorks(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	return report.GetReady() && (report.GetWritable() || raftfsm.SlotOf(s.Share, rep.GetId()).GetState() != raftfsm.SlotComplete)
}

// holdsBack reports whether the record of a deleted replica has to stay: the mirror still names it,
// or its successor is not complete yet, so that a drain is not over.
func (s *shareFacts) holdsBack(rep *tarnv1.Replica) bool {
	named := raftfsm.SlotOf(s.Share, rep.GetId()) != nil || s.owner() == rep.GetId() && len(raftfsm.Bricks(s.Share)) > 0
	return named || rep.GetReplaced() && len(raftfsm.InSlots(s.Share, raftfsm.SlotMarking, raftfsm.SlotFilling)) > 0
}

// finishForcedDeletion removes the record of a replica that was deleted by force and has left its
// mirror, without waiting for its silent host.
func (r *round) finishForcedDeletion(rep *tarnv1.Replica) {
	if _, silent := r.hostSilence(rep.GetHostId()); silent && rep.GetForceDelete() {
		r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
			Id: rep.GetId(), ExpectedRevision: rep.GetRevision(), Force: true,
		}}})
	}
}
