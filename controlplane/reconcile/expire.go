package reconcile

import (
	"slices"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// expireWait delays the final deletion past the scheduled time, because this round may not yet see a
// restore made at the last moment. The state machine refuses later restores.
const expireWait = time.Minute

// steadyClock is how long a leader must have led, with no step of its clock, before it deletes expired
// shares. That leaves time to correct a wrong clock.
const steadyClock = time.Hour

// expire permanently deletes a soft-deleted share whose time is up. Snapshots and secondaries go
// first, since the share is deleted with its last replica.
func (r *round) expire(s *shareFacts) {
	if end := s.GetScheduledToBeDeletedAt(); end == nil || r.now.Before(end.AsTime().Add(expireWait)) || r.obs.Now.Sub(r.obs.Since) < steadyClock {
		return
	}
	if r.view.CheckDeletionKeeps(s.Share) != nil {
		return
	}
	for _, snap := range s.snapshots {
		if !snap.GetDeleting() {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteSnapshot{DeleteSnapshot: &raftv1.DeleteSnapshot{Id: snap.GetId()}}})
		}
	}
	for _, rep := range s.replicas {
		switch {
		case rep.GetId() == s.owner(), deleting(rep), s.waitsForMirror(), raftfsm.Unmanaging(rep.GetStatus()):
		case r.view.KeepsDataset(s.Share) && rep.GetManagedFrom() != "": // after a failover it is the person's original
			r.propose(&raftv1.Command{Verb: &raftv1.Command_UnmanageReplica{UnmanageReplica: &raftv1.UnmanageReplica{
				Id: rep.GetId(), ExpectedRevision: rep.GetRevision(),
			}}})
		default:
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
				Id: rep.GetId(), ExpectedRevision: rep.GetRevision(),
			}}})
		}
	}
	if len(s.snapshots) == 0 && len(s.replicas) == 1 && !deleting(s.replicas[0]) && !raftfsm.Unmanaging(s.replicas[0].GetStatus()) {
		r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: s.GetId(), ExpectedRevision: s.GetRevision()}}})
	}
}

// waitsForMirror reports whether a writable share cannot lose a replica now: its snapshots have to go
// first, or a deletion is running.
func (s *shareFacts) waitsForMirror() bool {
	return raftfsm.Mirrored(s.Share) && (len(s.snapshots) > 0 || slices.ContainsFunc(s.replicas, deleting))
}
