package reconcile

import (
	"errors"
	"slices"

	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// drainMirror returns one step for each replica of a writable share that is on a draining host.
// One of three replicas is replaced in its slot. A single replica gets two more, and is then deleted.
func (l *layout) drainMirror() (steps []step) {
	for _, rep := range l.share.replicas {
		if !draining(l.hostForDrain(rep.GetHostId())) || deleting(rep) && !(rep.GetReplaced() && l.share.holdsBack(rep)) {
			continue
		}
		var s step
		switch next, waits := l.nextMirrorMove(l.share, rep); {
		case waits != "":
			s = step{why: errors.New("waits: " + waits), stuck: len(l.share.replicas) == 1}
		case next == actCreate:
			s = l.succeed(rep)
		default:
			s = l.shrinkMirror(rep)
		}
		s.old = rep
		steps = append(steps, s)
	}
	return steps
}

// shrinkMirror returns the step that deletes rep, and the second replica that goes with it.
func (l *layout) shrinkMirror(rep *tarnv1.Replica) step {
	stays, _ := l.view.Survivor(l.share.Share, rep, false)
	for _, o := range l.all(func(o *tarnv1.Replica) bool { return o != stays }) {
		if s := l.prove(o); s.why != nil {
			return s
		}
	}
	return step{action: actDelete} // the removal check makes an orphan of a replica without a list
}

// nextMirrorMove returns the next action that moves rep off its host, or the reason to wait.
func (r *round) nextMirrorMove(s *shareFacts, rep *tarnv1.Replica) (next action, waits string) {
	succeeded := slices.ContainsFunc(s.replicas, func(o *tarnv1.Replica) bool {
		return o.GetMetadata()[schedule.ReplacesKey] == rep.GetId() && !deleting(o)
	})
	var refusal *raftfsm.Error
	switch {
	case rep.GetReplaced(), succeeded && len(raftfsm.InSlots(s.Share, raftfsm.SlotComplete)) < raftfsm.MirrorSlots:
		return next, "the replica that takes the place of " + rep.GetId() + " is being filled"
	case succeeded:
		next = actDelete
		_, refusal = r.view.Survivor(s.Share, rep, false)
	case len(s.replicas) == 1 && r.brick(s, rep.GetId()) == nil:
		return next, "its only replica is on this host, and does not run"
	default:
		next, refusal = actCreate, r.view.CheckJoin(s.Share, replacedSlot(s.Share, rep.GetId()))
		if refusal == nil && len(s.replicas) == 1 {
			refusal = r.view.CheckSnapshotsStay(s.Share, rep.GetId())
		}
	}
	if refusal != nil {
		return next, refusal.Message
	}
	return next, ""
}

// replacedSlot returns leaving if its successor takes its slot, and "" if the successor is added
// beside it.
func replacedSlot(share *tarnv1.Share, leaving string) string {
	if len(raftfsm.Bricks(share)) > 1 {
		return leaving
	}
	return ""
}

// forgetEndedDrain removes the metadata by which a replica succeeds one whose drain was cancelled. A
// later drain would otherwise take all three replicas for a single one that is moving.
func (r *round) forgetEndedDrain(s *shareFacts) {
	for _, rep := range s.replicas {
		old := s.replica(rep.GetMetadata()[schedule.ReplacesKey])
		if old != nil && !deleting(old) && r.hostForDrain(old.GetHostId()).GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_UpdateReplicaMetadata{UpdateReplicaMetadata: &raftv1.UpdateReplicaMetadata{
				Id: rep.GetId(), UnsetMetadata: []string{schedule.ReplacesKey},
			}}})
		}
	}
}
