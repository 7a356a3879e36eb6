package problem

import (
	"cmp"
	"slices"

	"tarn/controlplane/reconcile"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// checkEncryption adds a problem for a copy that is less encrypted than its source or its place. The copy of a group's
// share speaks for the members beside it.
func (t *tally) checkEncryption(s *tarnv1.Share, r *tarnv1.Replica) {
	why := t.whyEncrypted(s, r)
	if why == "" {
		return
	}
	group, _ := t.View.Share(s.GetGroupId())
	top, _ := t.View.Replica(t.View.Promotable(r))
	accepted := extraspec.AcceptsUnencrypted(top.GetMetadata(), s.GetMetadata(), group.GetMetadata())
	if accepted || raftfsm.IsMember(s) && top != r && t.whyEncrypted(group, top) != "" {
		return
	}
	command := "tarn replica set " + top.GetId() + " --property " + extraspec.UnencryptedKey + "=" + extraspec.UnencryptedValue
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_COPY_UNENCRYPTED, about: aboutReplica(s, r), command: command}
	t.addProblem(f, "%s is not encrypted, although %s. Replace it by a copy on a pool that is encrypted at its top, or accept it: `%s`.",
		t.replicaText(s, r), why, command)
}

// whyEncrypted returns why a person would expect an unencrypted copy to be encrypted, or "".
func (t *tally) whyEncrypted(s *tarnv1.Share, r *tarnv1.Replica) string {
	if s.GetTree().GetContainer() || raftfsm.IsGoing(r) {
		return ""
	}
	switch cmp.Or(t.reportedUnencrypted(s, r), r.GetUnencrypted()) {
	case tarnv1.Unencrypted_UNENCRYPTED_BELOW_ENCRYPTED:
		return "it lies below an encrypted dataset"
	case tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL:
		return "its data come from an encrypted pool"
	}
	return ""
}

// reportedUnencrypted is Replica.unencrypted by the present reports, which the log may not have yet.
func (t *tally) reportedUnencrypted(s *tarnv1.Share, r *tarnv1.Replica) tarnv1.Unencrypted {
	switch t.lastReport(r).GetEncryption() {
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF_BELOW_ENCRYPTED:
		return tarnv1.Unencrypted_UNENCRYPTED_BELOW_ENCRYPTED
	case tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF:
		if origin := reconcile.OriginOf(t.View, s); t.fromEncryptedPool(s) || origin != nil && t.fromEncryptedPool(origin) {
			return tarnv1.Unencrypted_UNENCRYPTED_FROM_ENCRYPTED_POOL
		}
	}
	return tarnv1.Unencrypted_UNENCRYPTED_UNSPECIFIED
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
		return reconcile.InheritsKey(report)
	}
	h, _ := t.View.Host(r.GetHostId())
	return extraspec.ReliesOnPool(s, h, r.GetPool())
}

// With this metadata on a share or on its group, a person says that its key is saved outside of its hosts.
const savedKey, savedValue = "key", "saved"

// checkKey adds a problem for an encrypted share whose key file is on one host only.
func (t *tally) checkKey(s *tarnv1.Share, replicas []*tarnv1.Replica) {
	group, _ := t.View.Share(s.GetGroupId())
	saved := s.GetMetadata()[savedKey] == savedValue || group.GetMetadata()[savedKey] == savedValue
	if saved || !extraspec.Encrypted(s.GetExtraSpecs()) || raftfsm.IsBackup(s) {
		return
	}
	holders := map[string]bool{}
	for _, r := range replicas {
		report := t.lastReport(r)
		if report == nil && !raftfsm.MayBeAway(r) { // its silence is a problem of its own
			return
		}
		if report.GetKeyState() == tarnv1.KeyState_KEY_STATE_AVAILABLE && !report.GetKeyFileMissing() && !raftfsm.IsGoing(r) {
			holders[r.GetHostId()] = true
		}
	}
	if len(holders) != 1 {
		return
	}
	command := "tarn share set " + cmp.Or(group.GetId(), s.GetId()) + " --property " + savedKey + "=" + savedValue
	t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_KEY_UNSAVED, about: aboutShare(s), command: command},
		"the key of %s is on one host only: if its system disk dies, no copy can be read. Save the key elsewhere, and then run `%s`.",
		t.shareText(s), command)
}

// checkDecryptingSends adds a problem for an encrypted pool whose version of ZFS can damage the shares that it sends.
func (t *tally) checkDecryptingSends(h *tarnv1.Host, pool string) {
	if !extraspec.PoolCan(h, pool, extraspec.UnsafeSendsCapability) {
		return
	}
	n := 0
	for r := range t.View.ReplicasOnHost(h.GetId()) {
		s, _ := t.View.Share(r.GetShareId())
		sends := r.GetPool() == pool && r.GetId() == s.GetFencing().GetOwnerReplicaId() && len(t.View.ReplicasOfShare(s.GetId())) > 1
		if sends && !extraspec.Encrypted(s.GetExtraSpecs()) && t.inheritsKey(s, r) {
			n++
		}
	}
	if n > 0 {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ZFS_UNSAFE, about: aboutPool(h, pool), command: "zfs version"}
		t.addProblem(f, "pool %s of host %s sends %s decrypted: in its version of OpenZFS that can leave permanent errors in snapshots. "+
			"Upgrade it to 2.2.8, 2.3.3 or later, and reboot; `zfs version` there shows the version.", pool, h.GetName(), display.Plural(n, "dataset"))
	}
}
