package raftfsm

import (
	"slices"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The log's commands have versions. A cluster is at the version that all its members
// can apply (View.CommandVersion), which SetCommandVersion raises and nothing lowers;
// a command that needs more is not proposed, see VersionOf. So a cluster whose nodes
// are upgraded one by one goes on, and a node that is too old never meets what it
// would have to stop at.
//
// A new version is due for a new verb, and for whatever makes Apply treat an old
// command in another way. It is not due for a new field that Apply only stores: older
// nodes keep fields that they do not know.
const (
	// baseVersion is where every new log starts. It goes on when all members have answered once.
	baseVersion = 1
	// Version6 has keys and prepared promotions, keeps audit records and users, says how long to
	// wait for leases, and bounds what a share can have.
	Version6 = 6
	// Version7 has extra specs of single shares, forced promotions that begin as planned ones,
	// losses that are kept, orders to destroy replicas' data, zones of pools, people who are more
	// than their names, and shares that are locked, deleted softly, reverted or served in isolation.
	// It has address pools and share networks. It bounds what one thing of a member's can hold.
	Version7 = 7
	// Version8 has retention policies of single replicas, and shares, snapshots and reverts that
	// start from a state of a share's history. It has resets that stay, tarn:replicas, quotas that
	// are forced, and the time since which a copy is behind.
	Version8 = 8
	// CommandVersion is the newest version of Command that this build understands.
	CommandVersion = Version8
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
	if usesHistory(cmd) || usesWantedReplicas(cmd) || cmd.GetPutQuota().GetForce() || cmd.GetSetHostAdminState().GetEndAddresses() ||
		cmd.GetResetReplicaState().GetHold() != nil {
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

// usesHistory reports whether an older verb has a field of Version8.
func usesHistory(cmd *raftv1.Command) bool {
	replica := cmd.GetCreateReplica().GetReplica()
	return cmd.GetCreateShare().GetShare().GetOrigin() != nil || replica.GetKeep() != "" || replica.GetNoHistory() ||
		cmd.GetCreateSnapshot().GetSnapshot().GetFromHistory() || cmd.GetRevertShare().GetGuid() != 0
}

// usesWantedReplicas reports whether a command brings tarn:replicas, which older nodes refuse to read.
func usesWantedReplicas(cmd *raftv1.Command) bool {
	return WantedReplicas(cmd.GetCreateShare().GetShare()) > 0 || WantedReplicas(cmd.GetSetShareSpecs().GetPromise()) > 0 ||
		cmd.GetPutShareType().GetShareType().GetExtraSpecs()[extraspec.ReplicasKey] != ""
}

// versionWith is what a verb of the first version needs with what came later.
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

// said is now, or before where the cluster is below Version7. Audit records have the texts
// of refusals, and all nodes of a cluster have to make the same ones.
func (tx *txn) said(now, before string) string {
	if tx.s.minVersion < Version7 {
		return before
	}
	return now
}

// setCommandVersion raises what all members can apply; it never falls.
func (tx *txn) setCommandVersion(c *raftv1.SetCommandVersion) *Error {
	tx.s.minVersion = max(tx.s.minVersion, c.GetVersion())
	tx.s.outcomeBytes = 0 // outcomeSize depends on the version
	for kept := range tx.s.outcomes.all() {
		tx.s.outcomeBytes += tx.s.outcomeSize(kept)
	}
	return nil
}
