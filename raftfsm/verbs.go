package raftfsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// verbs has one row for each field of the oneof Command.verb: the command version that introduced
// the verb, and the method that applies it.
var verbs = map[string]verb{
	"transitions":         noResult(baseVersion, (*txn).transitions),
	"init_cluster":        noResult(baseVersion, (*txn).initCluster),
	"set_command_version": noResult(baseVersion, (*txn).setCommandVersion),
	"set_lease_wait":      noResult(Version6, (*txn).setLeaseWait),
	"check_hash":          noResult(baseVersion, func(*txn, *raftv1.CheckHash) *Error { return nil }), // batch.apply has compared the hash

	"put_share_type":    withResult(baseVersion, (*txn).putShareType),
	"delete_share_type": noResult(baseVersion, (*txn).deleteShareType),

	"put_address_pool":     withResult(Version7, (*txn).putAddressPool),
	"delete_address_pool":  noResult(Version7, (*txn).deleteAddressPool),
	"put_share_network":    withResult(Version7, (*txn).putShareNetwork),
	"delete_share_network": noResult(Version7, (*txn).deleteShareNetwork),

	"add_receiver":    withResult(Version8, (*txn).addReceiver),
	"delete_receiver": noResult(Version8, (*txn).deleteReceiver),
	"put_outbox":      noResult(Version8, (*txn).putOutbox),

	"put_quota":      withResult(baseVersion, (*txn).putQuota),
	"reset_quota":    noResult(baseVersion, (*txn).resetQuota),
	"delete_message": noResult(baseVersion, (*txn).deleteMessage),

	"put_join_token":    withResult(baseVersion, (*txn).putJoinToken),
	"use_join_token":    withResult(baseVersion, (*txn).useJoinToken),
	"revoke_join_token": noResult(Version7, (*txn).revokeJoinToken),
	"put_user":          withResult(Version6, (*txn).createUser),
	"revoke_user":       withResult(Version6, (*txn).revokeUser),

	"register_host":        withResult(baseVersion, (*txn).registerHost),
	"set_host_admin_state": withResult(baseVersion, (*txn).setHostAdminState),
	"set_host_evacuated":   withResult(Version11, (*txn).setHostEvacuated),
	"remove_host":          noResult(baseVersion, (*txn).removeHost),
	"end_host_shares":      noResult(Version9, (*txn).endHostShares),
	"purge_divergent_copy": withResult(Version6, (*txn).purgeDivergentCopy),

	"create_share":       withResult(baseVersion, (*txn).createShare),
	"update_share":       withResult(baseVersion, (*txn).updateShare),
	"set_share_specs":    withResult(Version7, (*txn).setShareSpecs),
	"delete_share":       withResult(baseVersion, (*txn).deleteShare),
	"soft_delete_share":  withResult(Version7, (*txn).softDeleteShare),
	"restore_share":      withResult(Version7, (*txn).restoreShare),
	"revert_share":       withResult(Version7, (*txn).revertShare),
	"unmanage_share":     withResult(Version6, (*txn).unmanageShare),
	"resize_share":       withResult(baseVersion, (*txn).resizeShare),
	"reset_share_status": withResult(baseVersion, (*txn).resetShareStatus),
	"change_group":       noResult(Version8, (*txn).changeGroup),

	"allow_access":  withResult(baseVersion, (*txn).allowAccess),
	"update_access": withResult(baseVersion, (*txn).updateAccess),
	"deny_access":   withResult(baseVersion, (*txn).denyAccess),
	"create_lock": withResult(Version7, func(tx *txn, c *raftv1.CreateLock) (*tarnv1.Lock, *Error) {
		return tx.createLock(c.GetLock())
	}),
	"update_lock": withResult(Version7, (*txn).updateLock),
	"delete_lock": noResult(Version7, (*txn).deleteLock),

	"create_snapshot":       withResult(baseVersion, (*txn).createSnapshot),
	"update_snapshot":       withResult(baseVersion, (*txn).updateSnapshot),
	"delete_snapshot":       withResult(baseVersion, (*txn).deleteSnapshot),
	"unmanage_snapshot":     withResult(Version6, (*txn).unmanageSnapshot),
	"reset_snapshot_status": withResult(baseVersion, (*txn).resetSnapshotStatus),

	"create_replica":          withResult(baseVersion, (*txn).createReplica),
	"update_replica_metadata": withResult(baseVersion, (*txn).updateReplicaMetadata),
	"set_replica_keep":        withResult(Version8, (*txn).setReplicaKeep),
	"set_replica_offsite":     withResult(Version9, (*txn).setReplicaOffsite),
	"begin_recovery":          withResult(Version9, (*txn).beginRecovery),
	"end_recovery":            noResult(Version9, (*txn).endRecovery),
	"delete_replica":          withResult(baseVersion, (*txn).deleteReplica),
	"unmanage_replica":        withResult(Version6, (*txn).unmanageReplica),
	"check_removal":           noResult(Version12, (*txn).checkRemoval),
	"pin_snapshots":           noResult(Version12, (*txn).pinSnapshots),
	"queue_promotions":        noResult(Version12, (*txn).queuePromotions),
	"resync_replica":          withResult(baseVersion, (*txn).resyncReplica),
	"verify_replica":          withResult(Version15, (*txn).verifyReplica),
	"reset_replica_status":    withResult(baseVersion, (*txn).resetReplicaStatus),
	"reset_replica_state":     withResult(baseVersion, (*txn).resetReplicaState),

	"promote_replica": withResult(baseVersion, func(tx *txn, c *raftv1.PromoteReplica) (*tarnv1.Replica, *Error) {
		return tx.promoteReplica(c, tx.actor)
	}),
	"begin_promotion":         withResult(Version7, (*txn).beginPromotion),
	"purge_unknown_replica":   withResult(Version7, (*txn).purgeUnknown),
	"dismiss_unknown_replica": withResult(Version6, (*txn).dismissUnknown),
	"acknowledge_loss":        withResult(Version7, (*txn).acknowledgeLoss),
	"state_discarded_losses":  noResult(Version14, (*txn).stateDiscardedLosses),
	"cancel_promotion":        withResult(baseVersion, (*txn).cancelPromotion),
	"commit_demotion":         withResult(baseVersion, (*txn).commitDemotion),
	"commit_seal":             withResult(baseVersion, (*txn).commitSeal),
	"commit_proof":            withResult(baseVersion, (*txn).commitProof),
	"activate":                withResult(baseVersion, (*txn).activate),
}

// verb is a row of verbs.
type verb struct {
	since uint32
	apply func(*txn, proto.Message) (proto.Message, *Error)
}

// withResult returns the row of a verb whose method returns a record for Result.Record.
func withResult[C, R proto.Message](since uint32, apply func(*txn, C) (R, *Error)) verb {
	return verb{since, func(tx *txn, c proto.Message) (proto.Message, *Error) {
		record, err := apply(tx, c.(C))
		if err != nil || !record.ProtoReflect().IsValid() { // a nil pointer must not get into the interface
			return nil, err
		}
		return record, nil
	}}
}

// noResult returns the row of a verb whose method returns no record.
func noResult[C proto.Message](since uint32, apply func(*txn, C) *Error) verb {
	return verb{since, func(tx *txn, c proto.Message) (proto.Message, *Error) { return nil, apply(tx, c.(C)) }}
}

// apply runs the command's verb. Each verb checks its preconditions against the current state, so
// conflicts between commands that were planned concurrently are resolved here, in log order.
func (tx *txn) apply(cmd *raftv1.Command) (proto.Message, *Error) {
	name, args := oneofValue(cmd, "verb")
	v, known := verbs[name]
	if !known {
		return nil, refuse(InvalidArgument, "verb", "this build has no such verb")
	}
	tx.cmd, tx.actor = cmd, cmd.GetActor()
	share, replica := tx.s.addressee(args)
	if share.GetGroupId() == "" && !IsBackup(share) {
		return v.apply(tx, args)
	}
	method := tx.s.methodOf(share, args)
	if err := cmp.Or(tx.s.CheckMethod(method, "id", share), tx.checkTreeRevert(share, method)); err != nil {
		return nil, err
	}
	var record proto.Message
	run := func() (err *Error) {
		switch record, err = v.apply(tx, args); {
		case err != nil:
			return err
		case share.GetTree() != nil && tx.s.reachOf(method, share).members:
			return tx.spread(share, replica, args)
		case IsMember(share) && tx.s.minVersion >= Version15:
			return tx.spreadBelow(share, replica, args)
		}
		return nil
	}
	switch args.(type) {
	case *raftv1.Activate, *raftv1.DeleteShare: // members may go, or get other names
		group, _ := tx.s.Share(share.GetGroupId())
		err := tx.reshape(group, run)
		return record, err
	}
	err := run()
	return record, err
}

// verbName returns the name of the command's verb, such as promote_replica.
func verbName(cmd *raftv1.Command) string {
	name, _ := oneofValue(cmd, "verb")
	return name
}
