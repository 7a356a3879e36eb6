package reconcile

import (
	"cmp"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// updateUnencrypted records that a replica is less encrypted than it seems, so that its problem outlasts the reports.
func (r *round) updateUnencrypted(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) {
	const fromPool = tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL
	found := tarnv1.Unencrypted_UNENCRYPTED_UNSPECIFIED
	switch report.GetEncryption() {
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_UNSPECIFIED:
		return
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF_BELOW_ENCRYPTED:
		found = tarnv1.Unencrypted_UNENCRYPTED_BELOW_ENCRYPTED
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF:
		if rep.GetUnencrypted() == fromPool || r.sourceInheritsKey(s) {
			found = fromPool
		}
	}
	if found != rep.GetUnencrypted() {
		t.Unencrypted = new(found)
	}
}

// sourceInheritsKey reports whether the active replica of a share, or of the one that it was cloned from, inherits a key.
func (r *round) sourceInheritsKey(s *shareFacts) bool {
	report := s.report(s.owner())
	if origin := OriginOf(r.view, s.Share); origin != nil && !InheritsKey(report) {
		if seen := r.obs.Report(origin.GetFencing().GetOwnerReplicaId()); seen != nil {
			report = seen.Report
		}
	}
	return InheritsKey(report)
}

// InheritsKey reports whether a replica is encrypted, although its share's streams are not raw.
func InheritsKey(report *tarnv1.ReplicaReport) bool {
	return report.GetEncryption() == tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED || report.GetStreamsStopped()
}

// OriginOf returns the share that s was cloned from, or nil.
func OriginOf(v *raftfsm.View, s *tarnv1.Share) *tarnv1.Share {
	if s.GetOrigin() == nil && s.GetSnapshotId() == "" {
		return nil
	}
	snapshot, _ := v.Snapshot(s.GetSnapshotId())
	origin, _ := v.Share(cmp.Or(s.GetOrigin().GetShareId(), snapshot.GetShareId()))
	return origin
}

// reliesOnPool reports whether only its pool encrypts a replica, which may be nil.
func (l *layout) reliesOnPool(rep *tarnv1.Replica) bool {
	h, _ := l.view.Host(rep.GetHostId())
	return extraspec.ReliesOnPool(l.share.Share, h, rep.GetPool())
}

// needsEncryptedPool reports whether a new replica would lie open on a plain pool. It takes the place of old, which may be nil.
func (l *layout) needsEncryptedPool(old *tarnv1.Replica) bool {
	return l.reliesOnPool(l.owner) || l.reliesOnPool(old)
}
