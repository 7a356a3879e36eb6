package raftfsm

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Commands have versions. The cluster's version (View.CommandVersion) is the highest that all its
// members can apply; SetCommandVersion raises it, and it never falls. A command that needs a higher
// version is not proposed, see VersionOf. A cluster thus keeps working during a rolling upgrade, and
// an old node never receives a command that would halt it.
//
// A new verb needs a new version, and so does any change in how Apply treats an existing command. A
// new field that Apply only stores does not: older nodes preserve unknown fields.
const (
	// baseVersion is the version of every new log. The leader raises it once all members have reported
	// theirs.
	baseVersion = 1
	// Version6 adds idempotency keys, prepared promotions, audit records, users, the lease wait, and
	// limits on a share's rules and lineage.
	Version6 = 6
	// Version7 adds extra specs per share, forced promotions that begin as planned ones, recorded
	// losses, removal orders, zones per pool, identification of people by id, and shares that are
	// locked, soft-deleted, reverted or served in isolation. It also adds address pools, share
	// networks and size limits on members' records.
	Version7 = 7
	// Version8 adds retention policies per replica, and shares, snapshots and reverts that start from
	// a state in a share's history. It also adds persistent resets, tarn:replicas, forced quotas,
	// Replica.behind_since, audit hashes without the texts of refusals, writable shares, the
	// record of promotions, drains with a target, notifications, replicas in place, and share groups.
	Version8 = 8
	// Version9 adds off-site hosts, recovery from them, service addresses of groups, chat receivers, the grace
	// period of retention policies, the end of a leaving host's shares, renamed pools, cancelled reverts, and the
	// reverts, clones, containers and worst loss of groups. A group's snapshot
	// no longer waits for a member that has left, and a writable share keeps its replicas until a replacement runs.
	Version9 = 9
	// Version10 adds backups, retention policies with weeks, months and years, and recoveries that follow the copy. A
	// replica that may be away records its pool's GUID and the snapshots that it has to remove, and may take up an orphan.
	// An adopted share records the copy that it is to get.
	Version10 = 10
	// Version11 adds spares, moves of copies, tarn:repair_after, evacuated hosts, the replicas to which a share fails
	// back, losses that end by themselves, the stays of members, pools' integrity, the ends of certificates, and mending.
	Version11 = 11
	// Version12 adds removal checks, pinned snapshots, pledges, and evacuations and failbacks that the leader runs.
	Version12 = 12
	// Version13 keeps a service address reserved while a host that lost its share may still serve at it, and keeps
	// the source of a recovery from being deleted. A member that a recovery finds gets its group's off-site settings, and
	// an epoch that passes a foreign one has no base. A denial waits for a readable copy that is being created.
	// It adds tarn:one_instant and tarn:pool_encryption.
	Version13 = 13
	// Version14 adds tarn:anonuid, tarn:anongid and tarn:inherit_access, and a member's own values of extraspec.AccessKeys.
	// A forced promotion to one instant gives the members the names and paths of that instant.
	// It states the losses of a discarded log, and gives its retention policies a grace period.
	// It adds unchecked losses, and a group's loss begins with the earliest of its members'.
	// The source of a recovery cannot be unmanaged. A denial also waits for replicas that are being created or removed.
	// It adds the rule keep:PREFIX. Members and their replicas keep retention policies of their own.
	Version14 = 14
	// CommandVersion is the newest version of Command that this build understands.
	CommandVersion = Version14
)

// VersionOf returns the command version that the cluster must have before cmd may be proposed. A
// command with an unknown verb needs the newest.
func VersionOf(cmd *raftv1.Command) uint32 {
	v, known := verbs[verbName(cmd)]
	switch {
	case !known:
		return CommandVersion
	case cmd.GetSetCommandVersion() != nil:
		return cmd.GetSetCommandVersion().GetVersion()
	}
	return max(v.since, versionOfFields(cmd))
}

// versionOfFields returns the version needed by the fields of cmd that are newer than its verb.
func versionOfFields(cmd *raftv1.Command) uint32 {
	if usesAccessSpecs(cmd) || usesCleanStop(cmd) || usesUnencrypted(cmd) || usesPoliciesOf14(cmd) {
		return Version14
	}
	if cmd.GetRemoveHost().GetAttested() || cmd.GetCommitSeal().GetAhead() ||
		setsSpec(cmd, extraspec.OneInstantKey) || setsSpec(cmd, extraspec.PoolEncryptionKey) {
		return Version13
	}
	if c := cmd.GetSetHostEvacuated(); cmd.GetDeleteReplica().GetAutomatic() || c.GetEnds() || c.GetExpectedRevision() != 0 ||
		cmd.GetPutUser().GetUser().GetFormerTokenEndsAt() != nil ||
		slices.ContainsFunc(cmd.GetTransitions().GetShares(), func(t *raftv1.ShareTransition) bool { return t.GetPledging() != nil }) {
		return Version12
	}
	if usesPlacement(cmd) || usesUpkeep(cmd) {
		return Version11
	}
	if slices.ContainsFunc(policiesOf(cmd), extraspec.UsesCalendar) || usesCopiesOf10(cmd) || usesBackup(cmd) {
		return Version10
	}
	if share := cmd.GetCreateShare().GetShare(); usesOffsite(cmd) || share.GetTree() != nil && (WantsAddress(share) || Cloned(share)) ||
		len(cmd.GetRevertShare().GetMembers())+len(cmd.GetChangeGroup().GetContainers()) > 0 ||
		slices.ContainsFunc(cmd.GetTransitions().GetShares(), (*raftv1.ShareTransition).GetCancelRevert) ||
		cmd.GetAddReceiver().GetReceiver().GetKind() == tarnv1.ReceiverKind_RECEIVER_KIND_CHAT {
		return Version9
	}
	if usesHistory(cmd) || usesWantedReplicas(cmd) || usesMirror(cmd) || usesPlace(cmd) || usesGroup(cmd) || cmd.GetPutQuota().GetForce() ||
		cmd.GetSetHostAdminState().GetEndAddresses() || cmd.GetSetHostAdminState().GetTarget() != nil || cmd.GetResetReplicaState().GetHold() != nil {
		return Version8
	}
	switch v := cmd.GetVerb().(type) {
	case *raftv1.Command_Transitions:
		t := v.Transitions
		if slices.ContainsFunc(t.GetReplicas(), func(r *raftv1.ReplicaTransition) bool { return r.GetBehindSince() != nil || r.GetEndManualState() }) {
			return Version8
		}
		seven := slices.ContainsFunc(t.GetShares(), func(s *raftv1.ShareTransition) bool {
			return s.GetRootRevision() != 0 || s.GetRevertedEpoch() != 0 || s.GetIsolation() != nil || s.GetForeignEpoch() != 0
		})
		found := slices.ContainsFunc(t.GetShares(), func(s *raftv1.ShareTransition) bool { return s.GetFound() != nil })
		return versionWith(seven || len(t.GetRemovals()) > 0, found || len(t.GetPurges()) > 0)
	case *raftv1.Command_PromoteReplica:
		return promotionVersion(v.PromoteReplica)
	case *raftv1.Command_CancelPromotion:
		return versionWith(false, v.CancelPromotion.GetUnlessForced())
	case *raftv1.Command_Activate:
		return versionWith(v.Activate.GetNotice() != nil, false)
	case *raftv1.Command_CommitProof:
		return versionWith(false, slices.ContainsFunc(v.CommitProof.GetLoss().GetLostSnapshots(), (*tarnv1.LostSnapshot).GetReplicated))
	case *raftv1.Command_CreateShare:
		s := v.CreateShare.GetShare()
		return versionWith(len(s.GetOwnSpecKeys()) > 0 || WantsAddress(s), v.CreateShare.GetReplica().GetManagedFrom() != "")
	case *raftv1.Command_PutUser:
		return versionWith(v.PutUser.GetRenew(), false)
	case *raftv1.Command_RegisterHost:
		zoned := func(p *tarnv1.Pool) bool { return p.GetAvailabilityZone() != "" }
		return versionWith(slices.ContainsFunc(v.RegisterHost.GetHost().GetPools(), zoned), false)
	case *raftv1.Command_UpdateSnapshot:
		return versionWith(v.UpdateSnapshot.GetMetadata() != nil, false)
	case *raftv1.Command_AllowAccess:
		return versionWith(len(v.AllowAccess.GetLocks()) > 0, false)
	case *raftv1.Command_UpdateAccess:
		return versionWith(v.UpdateAccess.GetMetadata() != nil, false)
	case *raftv1.Command_CreateSnapshot:
		return versionWith(false, v.CreateSnapshot.GetSnapshot().GetManagedFrom() != "")
	}
	return baseVersion
}

// policiesOf returns the retention policies that a command may set. Most are empty.
func policiesOf(cmd *raftv1.Command) []string {
	return []string{
		cmd.GetCreateShare().GetShare().GetExtraSpecs()[extraspec.KeepKey], cmd.GetSetShareSpecs().GetPromise().GetExtraSpecs()[extraspec.KeepKey],
		cmd.GetPutShareType().GetShareType().GetExtraSpecs()[extraspec.KeepKey],
		cmd.GetCreateShare().GetReplica().GetKeep(), cmd.GetCreateReplica().GetReplica().GetKeep(), cmd.GetSetReplicaKeep().GetKeep(),
	}
}

// usesHistory reports whether an older verb has a field of Version8.
func usesHistory(cmd *raftv1.Command) bool {
	replica := cmd.GetCreateReplica().GetReplica()
	return cmd.GetCreateShare().GetShare().GetOrigin() != nil || replica.GetKeep() != "" || replica.GetNoHistory() ||
		cmd.GetCreateSnapshot().GetSnapshot().GetFromHistory() || cmd.GetRevertShare().GetGuid() != 0
}

// usesMirror reports whether a command creates or changes the mirror of a writable share.
func usesMirror(cmd *raftv1.Command) bool {
	return Mirrored(cmd.GetCreateShare().GetShare()) || cmd.GetCreateReplica().GetCompanion() != nil || cmd.GetCreateReplica().GetReplaces() != "" ||
		slices.ContainsFunc(cmd.GetTransitions().GetShares(), func(t *raftv1.ShareTransition) bool { return t.GetMirror() != nil })
}

// usesWantedReplicas reports whether a command sets tarn:replicas, which older nodes reject as
// unknown.
func usesWantedReplicas(cmd *raftv1.Command) bool {
	return WantedReplicas(cmd.GetCreateShare().GetShare()) > 0 || WantedReplicas(cmd.GetSetShareSpecs().GetPromise()) > 0 ||
		cmd.GetPutShareType().GetShareType().GetExtraSpecs()[extraspec.ReplicasKey] != ""
}

// versionWith returns Version7 if seven is true, else Version6 if six is true, else baseVersion.
func versionWith(seven, six bool) uint32 {
	switch {
	case seven:
		return Version7
	case six:
		return Version6
	}
	return baseVersion
}

func promotionVersion(c *raftv1.PromoteReplica) uint32 {
	return versionWith(c.GetLastResort() || c.GetCatchUp() && c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_FORCED,
		c.GetWait() != nil || c.GetCatchUp() || c.GetSecondRequired() || c.GetAutomatic() || c.GetAttestation() != "" ||
			c.GetConsent().GetHeadGuid() != 0 || len(c.GetConsent().GetLostGuids()) > 0)
}

// wording selects the text of a refusal: before in a cluster below Version7, otherwise now. See
// refusalHash for why the older text has to stay.
func (tx *txn) wording(now, before string) string {
	if tx.s.minVersion < Version7 {
		return before
	}
	return now
}

// setCommandVersion raises the cluster's command version; it never lowers it.
func (tx *txn) setCommandVersion(c *raftv1.SetCommandVersion) *Error {
	tx.s.minVersion = max(tx.s.minVersion, c.GetVersion())
	tx.s.outcomeBytes = 0 // outcomeSize depends on the version
	for kept := range tx.s.outcomes.all() {
		tx.s.outcomeBytes += tx.s.outcomeSize(kept)
	}
	return nil
}
