package problem

import (
	"cmp"
	"slices"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// With this metadata on a replica, a person has acknowledged that it is not encrypted.
const acceptedKey, acceptedValue = "unencrypted", "accepted"

// checkEncryption adds a problem for a copy that is less encrypted than its source or its place. The copy of a group's
// share speaks for the members beside it.
func (t *tally) checkEncryption(s *tarnv1.Share, r *tarnv1.Replica) {
	why := t.whyEncrypted(s, r)
	if why == "" {
		return
	}
	group, _ := t.View.Share(s.GetGroupId())
	top, _ := t.View.Replica(t.View.Promotable(r))
	if strings.EqualFold(top.GetMetadata()[acceptedKey], acceptedValue) || raftfsm.IsMember(s) && top != r && t.whyEncrypted(group, top) != "" {
		return
	}
	command := "tarn replica set " + top.GetId() + " --property " + acceptedKey + "=" + acceptedValue
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_COPY_UNENCRYPTED, about: aboutReplica(s, r), command: command}
	t.addProblem(f, "%s is not encrypted, although %s. Replace it by a copy on a pool that is encrypted at its top, or accept it: `%s`.",
		t.replicaText(s, r), why, command)
}

// whyEncrypted returns why a person would expect an unencrypted copy to be encrypted, or "".
func (t *tally) whyEncrypted(s *tarnv1.Share, r *tarnv1.Replica) string {
	if s.GetTree().GetContainer() || raftfsm.IsGoing(r) {
		return ""
	}
	switch t.lastReport(r).GetEncryption() {
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF_BELOW_ENCRYPTED:
		return "it lies below an encrypted dataset"
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF:
		snapshot, _ := t.View.Snapshot(s.GetSnapshotId())
		origin, _ := t.View.Share(cmp.Or(s.GetOrigin().GetShareId(), snapshot.GetShareId()))
		if t.fromEncryptedPool(s) || origin != nil && t.fromEncryptedPool(origin) {
			return "its data come from an encrypted pool"
		}
	}
	return ""
}

// fromEncryptedPool reports whether a share's active replica inherits a key, or its first one, which may have failed over.
func (t *tally) fromEncryptedPool(s *tarnv1.Share) bool {
	all := t.View.ReplicasOfShare(s.GetId())
	if len(all) == 0 {
		return false
	}
	first := slices.MinFunc(all, func(a, b *tarnv1.Replica) int { return a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime()) })
	owner, ok := t.View.Replica(s.GetFencing().GetOwnerReplicaId())
	return t.inheritsKey(s, first) || ok && t.inheritsKey(s, owner)
}

// inheritsKey judges a silent replica by its pool.
func (t *tally) inheritsKey(s *tarnv1.Share, r *tarnv1.Replica) bool {
	if report := t.lastReport(r); report != nil {
		return report.GetEncryption() == tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED
	}
	h, _ := t.View.Host(r.GetHostId())
	return extraspec.ReliesOnPool(s, h, r.GetPool())
}
