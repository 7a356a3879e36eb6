package assignment

import (
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Entitled splits the shares for which a host requests a lease into granted and revoked ones. A host
// may write a share if the share's owner is on it and the request names the share's epoch. No host may
// write while the share is fencing, or unsettled after a restore.
//
// Entitled judges one view. The caller has to make sure that it is the newest one, and that the
// grant was recorded before it was read (see observe.Leases.Grant).
func Entitled(view *raftfsm.View, hostID string, shares []*tarnv1.LeaseShare) (granted, revoked []*tarnv1.LeaseShare) {
	for _, wanted := range shares {
		if mayServe(view, hostID, wanted) {
			granted = append(granted, grant(view, wanted))
		} else {
			revoked = append(revoked, wanted)
		}
	}
	return granted, revoked
}

// grant returns the granted entry for a requested share. It marks whether the right is standing (does
// not expire), or a standing right is being withdrawn.
func grant(view *raftfsm.View, wanted *tarnv1.LeaseShare) *tarnv1.LeaseShare {
	share, _ := view.Share(wanted.GetShareId())
	f := share.GetFencing()
	out := &tarnv1.LeaseShare{
		ShareId: wanted.GetShareId(), ReplicaId: wanted.GetReplicaId(), Epoch: wanted.GetEpoch(),
		Standing: f.GetOnIsolation() == tarnv1.OnIsolation_ON_ISOLATION_SERVE,
	}
	if f.GetOnIsolation() == tarnv1.OnIsolation_ON_ISOLATION_ENDING {
		out.EndsStanding = f.GetIsolationChanges()
	}
	return out
}

// EntitledToAny reports whether Entitled would grant at least one of the shares.
func EntitledToAny(view *raftfsm.View, hostID string, shares []*tarnv1.LeaseShare) bool {
	return slices.ContainsFunc(shares, func(s *tarnv1.LeaseShare) bool { return mayServe(view, hostID, s) })
}

func mayServe(view *raftfsm.View, hostID string, wanted *tarnv1.LeaseShare) bool {
	share, ok := view.Share(wanted.GetShareId())
	if !ok || raftfsm.IsBackup(share) {
		return false
	}
	r, ok := view.Replica(wanted.GetReplicaId())
	if !ok || r.GetHostId() != hostID {
		return false
	}
	// A member that a forced promotion leaves behind stops with its group.
	if group, _ := view.Share(share.GetGroupId()); group.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
		return false
	}
	f := share.GetFencing()
	return f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE && !raftfsm.Unsettled(share) &&
		hasAddress(share, r) && f.GetEpoch() == wanted.GetEpoch()
}
