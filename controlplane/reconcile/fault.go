package reconcile

import (
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Fault is why the active replica of a share cannot serve.
type Fault int

// The faults, the gravest first.
const (
	// NoFault: it serves, or nothing is known that another replica would do better.
	NoFault Fault = iota
	// HostSilent: the next report of its host is overdue.
	HostSilent
	// PoolLost: its host reports that the pool is gone or suspended.
	PoolLost
	// DatasetLost: its host has no dataset of it. A person may have meant that, so nothing happens by itself.
	DatasetLost
	// MemberDestroyed is DatasetLost for a member that is about to leave its group.
	MemberDestroyed
	// NoService: its host has the data, and its NFS server or service address fails.
	NoService
)

// isLoss reports whether only a forced promotion ends the fault.
func (f Fault) isLoss() bool { return f == HostSilent || f == PoolLost || f == DatasetLost }

// faultOf returns why the active replica cannot serve, and since when by the leader's clock.
func (r *round) faultOf(s *shareFacts) (Fault, time.Time) {
	owner, ok := s.ownerReplica()
	if !ok {
		return NoFault, time.Time{}
	}
	if silence, silent := r.hostSilence(owner.GetHostId()); silent {
		return HostSilent, r.obs.Now.Add(-silence)
	}
	if since, lost := r.poolLost(owner); lost {
		return PoolLost, since
	}
	switch {
	case s.isDestroyed() && r.leavesGroup(s):
		return MemberDestroyed, s.heard(s.owner()).Idle
	case s.isDestroyed():
		return DatasetLost, s.heard(s.owner()).Idle
	case s.GetTree().GetContainer() && len(s.survey().GetObstacles()) > 0 && r.treeStateOf(s).topLost:
		return DatasetLost, r.treeStateOf(s).since
	case s.cannotExport():
		return NoService, s.heard(s.owner()).Idle
	}
	return NoFault, time.Time{}
}

func (r *round) hasFault(s *shareFacts, fault Fault) bool {
	found, _ := r.faultOf(s)
	return found == fault
}

// ownerLost reports whether the active replica cannot send its last writes.
func (r *round) ownerLost(s *shareFacts) bool {
	fault, _ := r.faultOf(s)
	return fault.isLoss()
}

// cannotStop reports whether the owner can take no final snapshot, although its host reports.
func (r *round) cannotStop(s *shareFacts) bool { return r.ownerPoolLost(s) || s.isDestroyed() }

// IsDestroyed reports whether an owner's error says that its dataset is gone. One that was only renamed is retried.
func IsDestroyed(e *tarnv1.ReplicaError) bool {
	return e.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING && !e.GetRetrying()
}

func (s *shareFacts) isDestroyed() bool {
	report := s.report(s.owner())
	missing := report.GetError()
	if missing == nil && report != nil && report.GetHeadGuid() == 0 && s.fenced() { // it has nothing to stop, and reports no error
		missing = s.replica(s.owner()).GetError()
	}
	return IsDestroyed(missing) && !raftfsm.Mirrored(s.Share)
}

// hasConfirmedNoDataset reports whether the owner's host has answered the order to stop with that.
func (s *shareFacts) hasConfirmedNoDataset() bool {
	ack := s.report(s.owner()).GetDemoteAck()
	return acknowledges(ack, s.fencing) && ack.GetHeadGuid() == 0
}

func (s *shareFacts) cannotExport() bool {
	report := s.report(s.owner())
	fails := report.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED && !report.GetWritable()
	return fails && report.GetObservedEpoch() == s.fencing.GetEpoch() && MayBeWritten(s.Share) && !raftfsm.Mirrored(s.Share)
}

// WayOut returns the fault of an active replica whose host reports and has the pool, and the copy whose promotion ends it.
// That is nil if there is none, or if a promotion runs.
func (j Judge) WayOut(share *tarnv1.Share) (Fault, *tarnv1.Replica) {
	r, s := j.r, j.r.facts(share)
	switch {
	case raftfsm.IsMember(share) || raftfsm.IsBackup(share) || s.isPromoting():
	case r.hasFault(s, DatasetLost):
		return DatasetLost, r.chooseTarget(s).Target
	case !r.unservedSince(s).IsZero():
		return NoService, r.bestServer(s, nil)
	}
	return NoFault, nil
}

// Command returns the promotion of a replica that ends the fault.
func (f Fault) Command(replica string) string {
	if f == DatasetLost {
		return "tarn promote " + replica + " --force --reason 'its dataset is lost'"
	}
	return "tarn promote " + replica
}
