package reconcile

import (
	"fmt"
	"slices"

	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// planMirrorDrain returns one step for each replica of a writable share that is on a draining host.
// One of three replicas is replaced in its slot. A single replica gets two more, and is then deleted.
func (r *round) planMirrorDrain(share *tarnv1.Share) (steps []schedule.DrainStep) {
	s, busy := r.facts(share), false
	for _, rep := range s.replicas {
		if !draining(r.hostForDrain(rep.GetHostId())) || deleting(rep) && !(rep.GetReplaced() && s.holdsBack(rep)) {
			continue
		}
		step := schedule.DrainStep{Leaving: rep.GetId(), ReplicaID: rep.GetId()}
		action, waits := r.nextMirrorMove(s, rep)
		switch {
		case waits != "":
			step.Reason = fmt.Sprintf("share %s (%s) waits: %s", s.GetName(), s.GetId(), waits)
			step.NeedsOperator = len(s.replicas) == 1
		case busy:
			step.Reason = fmt.Sprintf("share %s (%s) waits for another of its replicas to move", s.GetName(), s.GetId())
		default:
			step.Action, busy = action, true
		}
		steps = append(steps, step)
	}
	return steps
}

// nextMirrorMove returns the next action that moves rep off its host, or the reason to wait.
func (r *round) nextMirrorMove(s *shareFacts, rep *tarnv1.Replica) (action schedule.DrainAction, waits string) {
	succeeded := slices.ContainsFunc(s.replicas, func(o *tarnv1.Replica) bool {
		return o.GetMetadata()[schedule.ReplacesKey] == rep.GetId() && !deleting(o)
	})
	var refusal *raftfsm.Error
	switch {
	case rep.GetReplaced(), succeeded && len(raftfsm.InSlots(s.Share, raftfsm.SlotComplete)) < raftfsm.MirrorSlots:
		return action, "the replica that takes the place of " + rep.GetId() + " is being filled"
	case succeeded:
		action = schedule.DrainDelete
		_, refusal = r.view.Survivor(s.Share, rep, false)
	case len(s.replicas) == 1 && r.brick(s, rep.GetId()) == nil:
		return action, "its only replica is on this host, and does not run"
	default:
		action, refusal = schedule.DrainCreate, r.view.CheckJoin(s.Share, replacedSlot(s.Share, rep.GetId()))
		if refusal == nil && len(s.replicas) == 1 {
			refusal = r.view.CheckSnapshotsStay(s.Share, rep.GetId())
		}
	}
	if refusal != nil {
		return action, refusal.Message
	}
	return action, ""
}

// replacedSlot returns leaving if its successor takes its slot, and "" if the successor is added
// beside it.
func replacedSlot(share *tarnv1.Share, leaving string) string {
	if len(raftfsm.Bricks(share)) > 1 {
		return leaving
	}
	return ""
}

// placeCompanion returns the place for the third replica of a writable share whose second goes to
// place. It returns nil if the share needs none.
func (r *round) placeCompanion(share *tarnv1.Share, place schedule.Placement) (*schedule.Placement, error) {
	if len(raftfsm.Bricks(share)) != 1 {
		return nil, nil
	}
	third, err := schedule.Place(r.placementRequest(share, "").Beside(place), r.inventory())
	if err != nil {
		return nil, fmt.Errorf("a writable share needs three hosts, and there is no third: %w", err)
	}
	return &third, nil
}

// addToMirror completes the command that adds a replica at place to a writable share. It returns
// false if the companion finds no pool.
func (r *round) addToMirror(share *tarnv1.Share, place schedule.Placement, c *raftv1.CreateReplica) bool {
	third, err := r.placeCompanion(share, place)
	if third != nil {
		c.Companion = &tarnv1.Replica{Id: r.ids(), ShareId: share.GetId(), HostId: third.HostID, Pool: third.Pool}
		r.inventory().Apply(schedule.Delta{HostID: third.HostID, Pool: third.Pool, SizeGiB: share.GetSizeGib(), Replicas: 1})
	}
	c.Replaces = replacedSlot(share, c.GetReplica().GetMetadata()[schedule.ReplacesKey])
	return err == nil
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
