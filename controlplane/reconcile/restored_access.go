package reconcile

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// withdrawRights takes from a restored share the rights that its hosts know to have ended. It reports whether the share has
// to wait for that.
func (r *round) withdrawRights(s *shareFacts) bool {
	later, waits := r.laterSettings(s)
	if later != nil && r.view.CommandVersion() >= raftfsm.Version15 {
		r.proposeFound(s, &raftv1.FoundEpochs{ExpectedEpoch: s.fencing.GetEpoch(), LaterSettings: later})
	}
	return waits
}

// laterSettings returns the newest settings that the hosts of a restored share have, if they lack one of its rights. waits
// is also set while a host has later settings that it has not sent: it does so once it has its new assignment.
func (r *round) laterSettings(s *shareFacts) (later *tarnv1.OwnSettings, waits bool) {
	if !raftfsm.Unsettled(s.Share) || raftfsm.Recovering(s.Share) {
		return nil, false
	}
	var newest *tarnv1.ReplicaReport
	for _, rep := range s.replicas {
		if report := s.report(rep.GetId()); !raftfsm.IsOffsite(rep) && report.GetSettingsRevision() > newest.GetSettingsRevision() {
			newest = report
		}
	}
	if !raftfsm.IsAfterBackup(s.Share, newest.GetSettingsRevision()) {
		return nil, false
	}
	if later = extraspec.ValidOwn(newest.GetSettings()); later != nil && !r.view.Withdraws(s.Share, later) {
		return nil, false
	}
	return later, true
}

// awaitsAbove reports whether a replica of a member could be served with an outdated rule of a share above it.
func (r *round) awaitsAbove(s *shareFacts, rep *tarnv1.Replica) bool {
	for share := s.Share; raftfsm.IsMember(share); {
		share = r.view.Above(share)
		above, beside := r.facts(share), r.view.Beside(share, rep).GetId()
		silent := slices.Contains(above.fencing.GetUnheardReplicaIds(), beside) && above.report(beside) == nil
		if _, waits := r.laterSettings(above); waits || silent {
			return true
		}
	}
	return false
}
