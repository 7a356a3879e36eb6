package reconcile

import (
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// manageStatus returns the next status of a replica whose dataset is being adopted. A share without a
// requested size becomes available only with the size that the host measured. After manage_error the
// host keeps retrying, and may still succeed.
func manageStatus(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, well bool) tarnv1.Status {
	sized := s.GetSizeGib() > 0 || s.owner() != rep.GetId() || report.GetAppliedSizeGib() > 0
	switch {
	case well && sized:
		return tarnv1.Status_STATUS_AVAILABLE
	case fatal(report):
		return tarnv1.Status_STATUS_MANAGE_ERROR
	}
	return rep.GetStatus()
}

// trackUnmanage fills in t for a replica that is being unmanaged, until its host reports the dataset
// as released.
func (r *round) trackUnmanage(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	releasing := report.GetObservedRole() == tarnv1.Role_ROLE_RELEASING
	switch {
	case report.GetGone() && r.membersRemain(s, rep):
	case report.GetGone() && releasing:
		t.Gone = s.GetGroupId() == "" || s.owner() != rep.GetId() || len(s.replicas) == 1 // a member's copies are put aside first
	case fatal(report) && releasing && rep.GetStatus() != tarnv1.Status_STATUS_UNMANAGE_ERROR:
		t.Status, t.Error = tarnv1.Status_STATUS_UNMANAGE_ERROR, report.GetError()
		r.reportFailure(s, resourceOf(s, rep), actionUpdate, "The share could not be unmanaged. "+Sentence(report.GetError()))
	case busyForeign(rep, report):
		r.reportBusy(s, rep, report, t)
	}
}

// busyForeign reports whether open files have newly blocked the adoption or release of a dataset. The
// host keeps retrying, so without a message the users would not learn of the cause.
func busyForeign(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) bool {
	busy := tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_BUSY
	return (raftfsm.Managing(rep.GetStatus()) || raftfsm.Unmanaging(rep.GetStatus())) && report.GetError().GetRetrying() &&
		report.GetError().GetCode() == busy && rep.GetError().GetCode() != busy
}

func (r *round) reportBusy(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	t.Error = report.GetError()
	r.reportFailure(s, resourceOf(s, rep), actionUpdate, Sentence(report.GetError()))
}

// manageFailed marks a snapshot whose adoption failed, and notifies the users. The host keeps
// retrying.
func (r *round) manageFailed(s *shareFacts, snap *snapshotFacts, said *tarnv1.SnapshotReport, t *raftv1.SnapshotTransition) {
	if said.GetError() == "" {
		return
	}
	t.Status = tarnv1.Status_STATUS_MANAGE_ERROR
	r.reportFailure(s, snapshotResource(snap), actionCreate,
		"The snapshot could not be managed: the share has no snapshot "+snap.GetManagedFrom()+". Delete this one, and name one that it has.")
}

func (r *round) releaseFailed(s *shareFacts, snap *snapshotFacts, inst *tarnv1.SnapshotInstance, said *tarnv1.SnapshotReport, t *raftv1.SnapshotTransition) {
	if said.GetError() == "" || inst.GetStatus() == tarnv1.Status_STATUS_UNMANAGE_ERROR {
		return
	}
	t.Status = tarnv1.Status_STATUS_UNMANAGE_ERROR
	r.reportFailure(s, snapshotResource(snap), actionUpdate,
		"The snapshot could not be unmanaged. Its former name may be taken; the host tries again.")
}
