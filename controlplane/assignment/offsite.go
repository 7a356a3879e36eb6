package assignment

import (
	"cmp"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fillOffsite adapts the assignment of a replica that may be away. Its host learns nothing about clients. In a recovery
// it receives nothing, and the new owner may pull from it.
func (f *facts) fillOffsite(a *tarnv1.Assignment, r *tarnv1.Replica) {
	own := r.GetOffsite()
	a.Offsite, a.Exports = &tarnv1.Offsite{Rpo: own.GetRpo(), Hours: own.GetHours(), Local: own.GetLocal()}, nil
	if own.GetLocal() { // it is not mounted, and the share's path is taken on its host
		a.ReplicationType, a.Path, a.Tree = tarnv1.ReplicationType_REPLICATION_TYPE_DR, "", raftfsm.WithOwnPaths(a.GetTree())
	}
	if p := f.share.GetFencing().GetPreparing(); p.GetTargetReplicaId() == r.GetId() && !p.GetCancelled() {
		a.Offsite = nil // it catches up for its promotion, at any hour
	}
	a.Options.RateLimit = cmp.Or(own.GetRateLimit(), a.GetOptions().GetRateLimit())
	for _, s := range f.snapshots {
		if !s.GetDeleting() && s.GetGuid() != 0 {
			a.Snapshots = append(a.Snapshots, &tarnv1.WantedSnapshot{SnapshotId: s.GetId(), Guid: s.GetGuid(), ManagedFrom: s.GetManagedFrom()})
		}
	}
	if a.Peers = nil; !raftfsm.Recovering(f.share) {
		return
	}
	a.Source = nil
	for _, heir := range f.replicas {
		if heir.GetId() == f.share.GetFencing().GetOwnerReplicaId() && r.GetId() == f.share.GetFencing().GetRecoveringFrom() {
			a.Peers = []*tarnv1.Peer{{
				ReplicaId: heir.GetId(), HostId: heir.GetHostId(), Address: sourceOf(heir, f.host).GetAddress(), Keep: extraspec.Keep(f.share, heir),
			}}
		}
	}
}
