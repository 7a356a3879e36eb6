package assignment

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fillOffsite adapts the assignment of a replica that may be away. Its host learns nothing about clients. In a recovery
// it receives nothing, and the new owner may pull from it.
func (f *facts) fillOffsite(a *tarnv1.Assignment, r *tarnv1.Replica) {
	own := r.GetOffsite()
	a.Offsite, a.Exports = &tarnv1.Offsite{Rpo: own.GetRpo(), Hours: own.GetHours(), Local: own.GetLocal(), PoolGuid: own.GetPoolGuid(), LentGuid: own.GetLentGuid()}, nil
	a.Offsite.LentUntil, a.Offsite.LentWithoutHistory = own.GetLentUntil(), own.GetLentWithoutHistory()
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
	if owner, _ := f.view.Replica(f.share.GetFencing().GetOwnerReplicaId()); raftfsm.IsOffsite(r) && !raftfsm.Unsettled(f.share) && owner.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
		a.Label = Label(f.view, f.share)
	}
	if a.Peers = nil; raftfsm.Recovering(f.share) {
		f.fillSource(a, r)
	}
}

// fillSource adapts the assignment of a replica that may be away, while its share is being recovered.
func (f *facts) fillSource(a *tarnv1.Assignment, r *tarnv1.Replica) {
	if a.Source = nil; raftfsm.Lends(r) {
		a.GroupId, a.MemberName, a.GroupReplicaId, a.Tree, a.ManagedFrom = "", "", "", nil, ""
	}
	for _, heir := range f.replicas {
		if heir.GetId() == f.share.GetFencing().GetOwnerReplicaId() && r.GetId() == f.share.GetFencing().GetRecoveringFrom() {
			a.Peers = []*tarnv1.Peer{{
				ReplicaId: heir.GetId(), HostId: heir.GetHostId(), Address: sourceOf(heir, f.host).GetAddress(), Keep: f.keep(heir),
			}}
		}
	}
}

// recoversAll reports whether r is being filled with every state of its source.
func (f *facts) recoversAll(r *tarnv1.Replica) bool {
	return f.share.GetFencing().GetRecoveryGoal() != nil && f.share.GetFencing().GetOwnerReplicaId() == r.GetId()
}

// keep returns the retention policy of a replica.
func (f *facts) keep(r *tarnv1.Replica) *tarnv1.KeepPolicy {
	if f.recoversAll(r) {
		return extraspec.Keep(nil, &tarnv1.Replica{Keep: extraspec.KeepAll})
	}
	return extraspec.Keep(f.share, r)
}

// LabelledSpecs are the extra specs in a CopyLabel.
var LabelledSpecs = []string{
	extraspec.ReplicationTypeKey, extraspec.KeepKey, extraspec.RPOKey, extraspec.QuotaKey, extraspec.RevertKey, extraspec.OneInstantKey,
	extraspec.PoolEncryptionKey,
}

// Label describes a share to its off-site host.
func Label(view *raftfsm.View, s *tarnv1.Share) *tarnv1.CopyLabel {
	owner, _ := view.Replica(s.GetFencing().GetOwnerReplicaId())
	_, dataset, _ := strings.Cut(raftfsm.TreeRoot(owner), "/")
	label := &tarnv1.CopyLabel{
		Name: s.GetName(), GroupId: s.GetGroupId(), MemberName: s.GetMemberName(), Tree: s.GetTree(), InPlace: owner.GetDataset() != "", Path: s.GetPath(),
		SizeGib: s.GetSizeGib(), Dataset: dataset, Keep: owner.GetKeep(),
	}
	if !raftfsm.IsMember(s) { // a member has those of its group
		label.ExtraSpecs = maps.Clone(s.GetExtraSpecs())
		maps.DeleteFunc(label.ExtraSpecs, func(key, _ string) bool { return !slices.Contains(LabelledSpecs, key) })
	} else if raftfsm.HasOwnPolicy(s) {
		label.ExtraSpecs = map[string]string{extraspec.KeepKey: cmp.Or(extraspec.KeepText(s, nil), extraspec.KeepNone)}
	}
	return label
}
