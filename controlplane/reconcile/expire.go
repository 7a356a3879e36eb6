package reconcile

import (
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// expireWait is for a share that was restored in its last moment, which this round may not have
// seen. Later the log refuses to restore it.
const expireWait = time.Minute

// steadyClock is how long a leader has to have led since its clock was last set, before it deletes
// by the calendar. That leaves time to correct a wrong clock.
const steadyClock = time.Hour

// expire deletes for good what was deleted softly and was not restored in time: snapshots and
// secondaries first, since the share goes with its last replica.
func (r *round) expire(s *shareFacts) {
	if end := s.GetScheduledToBeDeletedAt(); end == nil || r.now.Before(end.AsTime().Add(expireWait)) || r.obs.Now.Sub(r.obs.Since) < steadyClock {
		return
	}
	for _, snap := range s.snapshots {
		if !snap.GetDeleting() {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteSnapshot{DeleteSnapshot: &raftv1.DeleteSnapshot{Id: snap.GetId()}}})
		}
	}
	for _, rep := range s.replicas {
		if rep.GetId() != s.owner() && !deleting(rep) && !raftfsm.Unmanaging(rep.GetStatus()) {
			r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteReplica{DeleteReplica: &raftv1.DeleteReplica{
				Id: rep.GetId(), ExpectedRevision: rep.GetRevision(),
			}}})
		}
	}
	if len(s.snapshots) == 0 && len(s.replicas) == 1 && !deleting(s.replicas[0]) && !raftfsm.Unmanaging(s.replicas[0].GetStatus()) {
		r.propose(&raftv1.Command{Verb: &raftv1.Command_DeleteShare{DeleteShare: &raftv1.DeleteShare{Id: s.GetId(), ExpectedRevision: s.GetRevision()}}})
	}
}
