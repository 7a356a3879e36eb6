package raftfsm

import (
	"cmp"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
)

// Commands have versions. The cluster's version (View.CommandVersion) is the highest that all its
// members can apply; SetCommandVersion raises it, and it never falls. A command that needs a higher
// version is not proposed, see VersionOf. A cluster thus keeps working during a rolling upgrade, and
// an old node never receives a command that would halt it.
//
// A new verb needs a new version, and so does any change in how Apply treats an existing command. A
// new field that Apply only stores does not: older nodes preserve unknown fields.
const (
	// baseVersion is the version of every new log.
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
	// Version15 is not released yet. It is the version of every new verb, and of every change to Apply.
	// It adds comparisons of copies, and tarn:verify. A member inherits from the member above it, and gets back the settings
	// that its dataset has recorded. A restored share loses the rights that its datasets know to have ended.
	// A group fails over to one instant by default.
	// The deletion of a share in place gives its dataset back. There is an outbox without a receiver.
	Version15 = 15
	// CommandVersion is the newest version of Command that this build understands.
	CommandVersion = Version15
	// OldestVersion is that of the oldest release whose nodes take part. A leader raises the log to it before it proposes
	// anything else, so only Apply meets lower versions, in stored logs.
	OldestVersion = Version14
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
	case specsOf(cmd)[extraspec.VerifyKey] != "" || extraspec.SkipsMembers(specsOf(cmd)): // an older leader would refuse each change of such a share
		return Version15
	case specsOf(cmd)[extraspec.CopyKeyKey] != "", specsOf(cmd)[extraspec.AddressForKey] != "", cmd.GetPromoteReplica().GetConsent().GetNewest():
		return Version15
	}
	return max(v.since, OldestVersion)
}

// specsOf returns the extra specs that a command stores.
func specsOf(cmd *raftv1.Command) map[string]string {
	if t := cmd.GetPutShareType().GetShareType(); t != nil {
		return t.GetExtraSpecs()
	}
	return cmp.Or(cmd.GetCreateShare().GetShare(), cmd.GetSetShareSpecs().GetPromise()).GetExtraSpecs()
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
	former := tx.s.minVersion
	if tx.s.minVersion = max(former, c.GetVersion()); former < Version15 && tx.s.minVersion >= Version15 {
		tx.keepMembersAsTheyAre()
		tx.touchAllShares() // assignments depend on the version
	}
	tx.s.outcomeBytes = 0 // outcomeSize depends on the version
	for kept := range tx.s.outcomes.all() {
		tx.s.outcomeBytes += tx.s.outcomeSize(kept)
	}
	return nil
}
