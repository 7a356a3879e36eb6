package assignment

import (
	"cmp"
	"slices"

	"tarn/controlplane/schedule"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fillProof sets the fields with which a replica takes part in the removal of another, or in its own.
func (f *facts) fillProof(a *tarnv1.Assignment, r *tarnv1.Replica) {
	if raftfsm.MayBeAway(r) {
		return
	}
	a.ListRound = ListRound(f.replicas)
	for _, o := range f.replicas {
		a.ListStates = a.GetListStates() || o.GetRemovalCheck() != nil || f.drained(o) || len(f.replicas) > 1 && raftfsm.IsExtra(f.root(o))
	}
	if a.GetListStates() && f.inherits(r) {
		owner, _ := f.view.Replica(f.share.GetFencing().GetOwnerReplicaId())
		others := slices.DeleteFunc(f.peers(owner), func(p *tarnv1.Peer) bool { return p.GetReplicaId() == r.GetId() })
		a.Inheritance = &tarnv1.Inheritance{UpTo: r.GetCreatedAt(), Copies: others}
	}
}

// ListRound returns Assignment.list_round for a share with these replicas. It changes with each new challenge.
func ListRound(replicas []*tarnv1.Replica) (round uint64) {
	for _, r := range replicas {
		round += r.GetRemovalCheck().GetChallenge()
	}
	return round
}

// inherits reports whether r was made to take the place of a drained replica, and one of the two is active.
func (f *facts) inherits(r *tarnv1.Replica) bool {
	replaces := f.root(r).GetMetadata()[schedule.ReplacesKey]
	if replaces == "" || raftfsm.Mirrored(f.share) {
		return false
	}
	old, ok := f.view.Replica(replaces)
	owner := cmp.Or(f.group, f.share).GetFencing().GetOwnerReplicaId()
	return ok && f.drained(old) && (owner == old.GetId() || owner == f.root(r).GetId())
}

func (f *facts) drained(r *tarnv1.Replica) bool {
	h, _ := f.host(r.GetHostId())
	return h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
}

// root returns the replica of a member's group beside r, and r itself for any other share.
func (f *facts) root(r *tarnv1.Replica) *tarnv1.Replica {
	if f.group == nil {
		return r
	}
	return f.view.Beside(f.group, r)
}
