package reconcile

import (
	"math/bits"
	"slices"

	"tarn/controlplane/assignment"
	"tarn/internal/compared"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// flaws is a set of reasons against a replica as the next active one. A lower bit is a graver reason.
type flaws uint64

const (
	flawActive flaws = 1 << iota
	flawGoing
	flawOffsite
	flawHostDown
	flawHostLate
	flawPoolLost
	flawUnreported
	flawNoData
	flawKeyUnknown
	flawNoKey
	flawFailed
	flawUnavailable
	flawNoDeadman
	flawNoExport
	flawStorageHangs // its own or that of its source, so it must keep no failover from happening
	flawDamaged
	flawSuspect
	flawProperties
	flawTooOpen
	flawAhead
	flawNoStreams
	flawNoBase
	flawUnproven
	flawUnreachable
	flawLostZone
	flawLacksMember
	flawNoInstant
	flawLacksReachableSnapshot
	flawLacksSnapshot
	flawNotReady
	flawLocal
	flawUnbound
	flawEvacuated
	flawBehind
	flawEndsAddress
	flawDraining
	flawExtra
)

// These sets have flaws of one kind.
const (
	absent = flawHostDown | flawHostLate | flawPoolLost | flawUnreported
	noCopy = flawActive | flawGoing | flawOffsite
	noKey  = flawKeyUnknown | flawNoKey
	// cannotServe: the host would not serve the share, although it has the data.
	cannotServe = flawNoDeadman | flawNoExport
	unsound     = flawDamaged | flawSuspect
	// unprotected: the replica would let in users whom the active replica keeps out.
	unprotected = flawProperties | flawTooOpen
	maintenance = flawEvacuated | flawDraining
)

// gravest returns the first flaw of the set.
func (f flaws) gravest() flaws { return f & -f }

// weight orders sets by their gravest difference.
func (f flaws) weight() uint64 { return bits.Reverse64(uint64(f)) }

// when returns f if a condition holds, and otherwise the empty set.
func (f flaws) when(holds bool) flaws {
	if holds {
		return f
	}
	return 0
}

// flawsOf returns the flaws of a replica, together with those of the members beside it. It is a pure function of the
// state and the reports.
func (r *round) flawsOf(s *shareFacts, rep *tarnv1.Replica) flaws {
	if s.GetTree() == nil {
		return r.ownFlaws(s, rep)
	}
	all, known := r.treeFlaws[rep]
	if !known {
		all = r.ownFlaws(s, rep) | flawLacksMember.when(rep.GetId() != s.owner() && r.uncopied(s, rep) != nil) |
			flawNoInstant.when(r.hasOtherShape(s, rep))
		for m, beside := range r.takers(s, rep) {
			all |= r.ownFlaws(m, beside)
		}
		if r.treeFlaws == nil {
			r.treeFlaws = map[*tarnv1.Replica]flaws{}
		}
		r.treeFlaws[rep] = all
	}
	return all
}

// ownFlaws is flawsOf for one dataset.
func (r *round) ownFlaws(s *shareFacts, rep *tarnv1.Replica) flaws {
	available := rep.GetStatus() == tarnv1.Status_STATUS_AVAILABLE && raftfsm.ShownStatus(rep) == tarnv1.Status_STATUS_AVAILABLE
	all := r.hostFlaws(s, rep) | s.reportedFlaws(rep) | flawUnavailable.when(!available) | flawGoing.when(deleting(rep) || raftfsm.Unmanaging(rep.GetStatus())) |
		flawOffsite.when(raftfsm.IsOffsite(rep)) | flawLocal.when(raftfsm.IsLocalCopy(rep)) | flawExtra.when(raftfsm.IsExtra(rep)) |
		flawActive.when(rep.GetId() == s.owner())
	switch {
	case raftfsm.Mirrored(s.Share):
		return all | flawNoData.when(r.brick(s, rep.GetId()) == nil) | flawNotReady.when(!s.report(rep.GetId()).GetWritable()) |
			flawBehind.when(rep.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE)
	case rep.GetId() == s.owner():
		return all
	}
	return all | r.copyFlaws(s, rep)
}

// hostFlaws returns the flaws of a replica's host, pool and network.
func (r *round) hostFlaws(s *shareFacts, rep *tarnv1.Replica) flaws {
	host, seen := r.hostForDrain(rep.GetHostId()), r.obs.Hosts[rep.GetHostId()]
	_, late := r.hostSilence(rep.GetHostId())
	_, poolLost := r.poolLost(rep)
	return flawHostDown.when(host.GetState() != tarnv1.HostState_HOST_STATE_UP || r.obs.Missed(rep.GetHostId())) |
		flawHostLate.when(late) | flawPoolLost.when(poolLost) |
		flawNoDeadman.when(enforced(host.GetFenceClass()) && seen != nil && seen.FenceClass == tarnv1.FenceClass_FENCE_CLASS_NONE) |
		flawNoExport.when(host.GetCapabilities()["nfs_server"] == "false" && len(slices.Collect(r.view.AccessRulesOfShare(s.GetId()))) > 0) |
		flawUnreachable.when(r.view.ReplicaUnreachable(s.Share, rep) != "") |
		flawEndsAddress.when(s.GetShareNetworkId() != "" && r.view.EndsAddress(s.Share, rep, "")) |
		flawLostZone.when(r.lostZone != "" && rep.GetAvailabilityZone() == r.lostZone) |
		flawEvacuated.when(r.staysEvacuated(rep)) |
		flawDraining.when(host.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED)
}

// reportedFlaws returns the flaws that a replica's report names.
func (s *shareFacts) reportedFlaws(rep *tarnv1.Replica) flaws {
	report := s.report(rep.GetId())
	needsKey := extraspec.Encrypted(s.GetExtraSpecs()) && !raftfsm.IsBackup(s.Share) && report.GetKeyState() != tarnv1.KeyState_KEY_STATE_AVAILABLE
	last := compared.Newest(rep, report)
	missing, code := report.GetKeyState() == tarnv1.KeyState_KEY_STATE_MISSING, report.GetError().GetCode()
	return flawUnreported.when(report == nil) | flawFailed.when(fatal(report)) |
		flawDamaged.when(Damaged(report) || compared.Damaged(last)) | flawUnproven.when(last.GetUnproven()) |
		flawNoKey.when(missing && !raftfsm.IsBackup(s.Share)) | flawKeyUnknown.when(needsKey && !missing) |
		flawNoExport.when(code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED) |
		flawStorageHangs.when(code == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE) |
		flawProperties.when(len(report.GetDifferingProperties()) > 0) | flawTooOpen.when(report.GetLackedBarrier() != "") |
		flawAhead.when(s.rolledBack(rep))
}

// copyFlaws compares a secondary with the active replica.
func (r *round) copyFlaws(s *shareFacts, rep *tarnv1.Replica) flaws {
	report, rpo := s.report(rep.GetId()), assignment.RPO(s.Share)
	lag, known := r.obs.Lag(s.heard(rep.GetId()))
	all := flawSuspect.when(r.view.Suspect(rep)) | flawNoStreams.when(s.report(s.owner()).GetStreamsStopped()) |
		flawNoBase.when(report.GetError().GetNeedsFullStream()) |
		flawUnbound.when(!r.view.Bound(s.Share, rep) && (r.stonith(s.replica(s.owner()).GetHostId()) == nil || r.ownerPoolLost(s))) |
		flawBehind.when(rep.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC || !known || lag > rpo+syncHysteresis(rpo))
	if report == nil {
		return all
	}
	for _, lost := range s.lostSnapshots(report) {
		if lost.GetReplicated() {
			all |= flawLacksSnapshot | flawLacksReachableSnapshot.when(r.replicaHolding(s, lost) != "")
		}
	}
	return all | flawNoData.when(report.GetHeadGuid() == 0) |
		flawNoInstant.when(r.view.OneInstant(s.Share) && !raftfsm.IsOffsite(rep) && !report.GetAtInstant()) |
		flawNotReady.when(!report.GetReady() && !Damaged(report) || report.GetObservedEpoch() != s.fencing.GetEpoch())
}
