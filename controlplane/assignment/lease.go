package assignment

import (
	"bytes"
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
	addTerms(view, share, out)
	return out
}

// EntitledToAny reports whether Entitled would grant at least one of the shares.
func EntitledToAny(view *raftfsm.View, hostID string, shares []*tarnv1.LeaseShare) bool {
	return slices.ContainsFunc(shares, func(s *tarnv1.LeaseShare) bool { return mayServe(view, hostID, s) })
}

// Revision returns the value with which a host may renew all the shares that Entitled has granted it from this view,
// without naming them. It is nil if one of those rights could end without a change of the host's assignments: that of a
// member whose group has no replica on the host.
func Revision(view *raftfsm.View, hostID string, granted []*tarnv1.LeaseShare) []byte {
	here := func(r *tarnv1.Replica) bool { return r.GetHostId() == hostID }
	for _, g := range granted {
		if share, _ := view.Share(g.GetShareId()); share.GetGroupId() != "" && !slices.ContainsFunc(view.ReplicasOfShare(share.GetGroupId()), here) {
			return nil
		}
	}
	return view.HostStamp(hostID)
}

// Unchanged reports whether Entitled would give the same grants as in the view from which revision came. The caller has
// the same duties as with Entitled.
func Unchanged(view *raftfsm.View, hostID string, revision []byte) bool {
	return len(revision) > 0 && bytes.Equal(revision, view.HostStamp(hostID))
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
