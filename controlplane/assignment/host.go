package assignment

import (
	"cmp"
	"path"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ForHost returns all assignments of a host, sorted by replica id, and their revision: the Raft
// index of the last change that concerns the host. An unknown host has none.
func ForHost(view *raftfsm.View, hostID string) ([]*tarnv1.Assignment, uint64) {
	revision, _ := view.HostRevision(hostID)
	var shares []string
	for r := range view.ReplicasOnHost(hostID) {
		shares = append(shares, r.GetShareId())
	}
	for o := range view.RemovalsOn(hostID) {
		shares = append(shares, o.GetShareId())
	}
	slices.Sort(shares)
	return forShares(view, hostID, slices.Compact(shares)), revision
}

// Answer returns the response to a host's poll for assignments. It contains only the changed ones if
// the agent accepts that and the state still tracks the changes since the agent's revision. Otherwise
// it contains all assignments.
func Answer(view *raftfsm.View, req *tarnv1.AssignmentsRequest) *tarnv1.AssignmentsResponse {
	host, known := view.Host(req.GetHostId())
	out := &tarnv1.AssignmentsResponse{Purges: host.GetPurges(), UnknownHost: !known}
	if since := req.GetAfterRevision(); since != 0 && req.GetTakesChanges() {
		if shares, known := view.HostChanges(req.GetHostId(), since); known {
			out.ChangesSince, out.ChangedShares = since, shares
			out.Revision, _ = view.HostRevision(req.GetHostId())
			out.Assignments = forShares(view, req.GetHostId(), shares)
			return out
		}
	}
	out.Assignments, out.Revision = ForHost(view, req.GetHostId())
	return out
}

// forShares returns a host's assignments for the given share ids, which must be sorted.
func forShares(view *raftfsm.View, hostID string, shares []string) []*tarnv1.Assignment {
	out := slices.DeleteFunc(removals(view, hostID), func(a *tarnv1.Assignment) bool {
		_, among := slices.BinarySearch(shares, a.GetShareId())
		return !among
	})
	for _, id := range shares {
		out = append(out, forShare(view, hostID, id)...)
	}
	slices.SortFunc(out, byReplica)
	return out
}

func byReplica(a, b *tarnv1.Assignment) int { return cmp.Compare(a.GetReplicaId(), b.GetReplicaId()) }

// forShare returns the assignments of a host's replicas of one share.
func forShare(view *raftfsm.View, hostID, shareID string) (out []*tarnv1.Assignment) {
	share, ok := view.Share(shareID)
	if !ok {
		return nil
	}
	f := gather(view, share)
	for _, r := range f.replicas {
		if r.GetHostId() == hostID {
			a := f.assignment(r)
			a.TakesOrphan = raftfsm.Managing(r.GetStatus()) && Unassigned(view, r.GetManagedFrom())
			out = append(out, a)
		}
	}
	return out
}

// Unassigned reports that a dataset is not named after a replica of the cluster.
func Unassigned(view *raftfsm.View, dataset string) bool {
	_, known := view.Replica(path.Base(dataset))
	return !known
}

func gather(view *raftfsm.View, share *tarnv1.Share) *facts {
	f := &facts{
		view: view, share: share, replicas: view.ReplicasOfShare(share.GetId()), host: view.Host,
		snapshots: slices.SortedFunc(view.SnapshotsOfShare(share.GetId()), older),
		rules:     view.RulesInForce(share),
		own:       view.OwnSettings(share),
		clone:     cloneSource(view, share),
		instance: func(replicaID, snapshotID string) *tarnv1.SnapshotInstance {
			i, _ := view.InstanceOn(snapshotID, replicaID)
			return i
		},
	}
	for i, r := range f.replicas {
		f.replicas[i] = view.WithDiscardedKeeps(r)
	}
	if raftfsm.IsMember(share) {
		f.group, _ = view.Share(share.GetGroupId())
	}
	if a := cmp.Or(f.group, share).GetServiceAddress(); a != nil {
		f.pool, _ = view.AddressPool(a.GetPoolId())
		f.network, _ = view.ShareNetwork(share.GetShareNetworkId())
	}
	for _, s := range f.snapshots {
		for clone := range view.SharesFromSnapshot(s.GetId()) {
			f.guests = append(f.guests, beingCloned(view, clone)...)
		}
	}
	return f
}

func older(a, b *tarnv1.Snapshot) int {
	if c := a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime()); c != 0 {
		return c
	}
	return cmp.Compare(a.GetId(), b.GetId())
}

// isBeingCloned reports whether r is the first replica of a cloned share and has never served. It does
// not require the status creating_from_snapshot: a replica that failed or was manually reset must
// still start from the snapshot, and not become an empty share.
func isBeingCloned(share *tarnv1.Share, r *tarnv1.Replica) bool {
	return raftfsm.Cloned(share) && share.GetFencing().GetOwnerReplicaId() == r.GetId() && r.GetLaunchedAt() == nil &&
		r.GetStatus() != tarnv1.Status_STATUS_DELETING && r.GetStatus() != tarnv1.Status_STATUS_ERROR_DELETING && !raftfsm.Unmanaging(r.GetStatus())
}

// beingCloned returns the share's replica if it is still copying its source snapshot; otherwise nil.
func beingCloned(view *raftfsm.View, share *tarnv1.Share) []*tarnv1.Replica {
	r, ok := view.Replica(share.GetFencing().GetOwnerReplicaId())
	if !ok || !isBeingCloned(share, r) {
		return nil
	}
	return []*tarnv1.Replica{r}
}

// cloneSource returns the replica from which a new share copies its source snapshot: one on the same
// pool if possible, else preferably the source share's owner. While no replica has the snapshot, the
// result has no Source and the host waits.
func cloneSource(view *raftfsm.View, share *tarnv1.Share) *tarnv1.CloneSource {
	first := beingCloned(view, share)
	if len(first) == 0 {
		return nil
	}
	if origin := share.GetOrigin(); origin != nil {
		return originSource(view, origin, first[0])
	}
	snap, ok := view.Snapshot(share.GetSnapshotId())
	if !ok || snap.GetGuid() == 0 {
		return &tarnv1.CloneSource{}
	}
	origin, _ := view.Share(snap.GetShareId())
	var chosen *tarnv1.Replica
	for _, r := range view.ReplicasOfShare(snap.GetShareId()) {
		inst, ok := view.InstanceOn(snap.GetId(), r.GetId())
		if !ok || inst.GetStatus() != tarnv1.Status_STATUS_AVAILABLE || r.GetReplaced() {
			continue
		}
		if samePool(r, first[0]) {
			return newCloneSource(view, snap, r, true)
		}
		if chosen == nil || r.GetId() == origin.GetFencing().GetOwnerReplicaId() {
			chosen = r
		}
	}
	return newCloneSource(view, snap, chosen, false)
}

// originSource returns the source for a share that is cloned from a state in another share's history:
// that share's replica on the same pool as clone.
func originSource(view *raftfsm.View, origin *tarnv1.ShareOrigin, clone *tarnv1.Replica) *tarnv1.CloneSource {
	for _, r := range view.ReplicasOfShare(origin.GetShareId()) {
		if samePool(r, clone) {
			return &tarnv1.CloneSource{ShareId: origin.GetShareId(), Source: sourceOf(r, view.Host), Guid: origin.GetGuid(), SamePool: true}
		}
	}
	return &tarnv1.CloneSource{ShareId: origin.GetShareId()}
}

func newCloneSource(view *raftfsm.View, snap *tarnv1.Snapshot, r *tarnv1.Replica, same bool) *tarnv1.CloneSource {
	source := sourceOf(r, view.Host)
	if source == nil {
		return &tarnv1.CloneSource{ShareId: snap.GetShareId()}
	}
	own, _ := view.InstanceOn(snap.GetId(), r.GetId())
	return &tarnv1.CloneSource{ShareId: snap.GetShareId(), Source: source, Guid: cmp.Or(own.GetGuid(), snap.GetGuid()), SamePool: same}
}

func samePool(a, b *tarnv1.Replica) bool {
	return a.GetHostId() == b.GetHostId() && a.GetPool() == b.GetPool()
}
