package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (tx *txn) createReplica(c *raftv1.CreateReplica) (*tarnv1.Replica, *Error) {
	asked := c.GetReplica()
	if asked.GetId() == "" {
		return nil, refuse(InvalidArgument, "id", "must be set")
	}
	mine, _ := tx.s.Share(asked.GetShareId())
	old, exists := tx.s.Replica(asked.GetId())
	if exists && !tx.isForeign(old.GetProjectId(), mine.GetProjectId()) {
		if !sameByVersion(tx.s, SameReplica, sameReplica6)(old, asked) {
			return nil, refuse(AlreadyExists, "id", "replica %q exists, of another share or from another dataset", asked.GetId())
		}
		return old, nil
	}
	if err := tx.checkRemoved("id", asked.GetId()); err != nil {
		return nil, err
	}
	s, ok := tx.s.Share(asked.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", asked.GetShareId())
	}
	if err := checkMetadata(asked.GetMetadata()); err != nil {
		return nil, err
	}
	switch {
	case Mirrored(s) && exists:
		return nil, refuseForeign()
	case Mirrored(s):
		return tx.joinMirror(s, c)
	case c.GetReplaces() != "":
		return nil, refuseFor(cause.Unsupported, "replaces", "is for writable shares; add a replica, and then delete the old one")
	}
	if err := tx.checkReplicable(s); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkAdoption(s, asked), tx.checkMove(s, asked), tx.checkKeptNames("keep", s, "", asked.GetKeep())); err != nil {
		return nil, err
	}
	host, pool, err := tx.placement(asked)
	if err != nil {
		return nil, err
	}
	if err := tx.checkReplicaPool(s, host, pool); err != nil {
		return nil, err
	}
	if err := cmp.Or(checkOffsite(asked, host), checkBackupHost(s, host), tx.checkManaged(asked, s, host), tx.checkPlace(asked, s, host), tx.checkTree(asked, s, host)); err != nil {
		return nil, err
	}
	if err := tx.checkMetadataFits(nil, asked.GetMetadata()); err != nil {
		return nil, err
	}
	if err := tx.checkQuota(s, replicaUse(s, charge(asked))); err != nil {
		return nil, err
	}
	if exists {
		return nil, refuseForeign()
	}
	if !host.GetOffsite() && !IsLocalCopy(asked) {
		if err := cmp.Or(tx.addInstances(s, asked.GetId(), c.GetSnapshotInstanceIds()), tx.connectReplica(s, asked, host)); err != nil {
			return nil, err
		}
	}
	r := tx.newReplica(asked, s, host)
	r.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	r.CastRulesToReadonly = readable(s)
	if s.GetWantedCopy() != nil {
		next := changeShare(s)
		next.WantedCopy = nil
		tx.saveShare(s, next)
		s = next
	}
	tx.adopt(s, r)
	tx.putReplica(r)
	return r, nil
}

func readable(s *tarnv1.Share) bool {
	return s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_READABLE
}

func writable(s *tarnv1.Share) bool {
	return s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE
}

func (tx *txn) owner(s *tarnv1.Share) (*tarnv1.Replica, bool) {
	return tx.s.Replica(s.GetFencing().GetOwnerReplicaId())
}

func (tx *txn) checkReplicable(s *tarnv1.Share) *Error {
	if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		return refuseFor(cause.Unsupported, "share_id", "%s", tx.wording(
			"the share has no replication_type; an operator can give it one: tarn share set "+s.GetId()+" --replication-type readable",
			"the type of the share has no replication_type; its share cannot be replicated"))
	}
	if Cloned(s) && s.GetExtraSpecs()[extraspec.BackupKey] != "" { // its streams would be plain, also if the backup is encrypted
		return refuseFor(cause.Unsupported, "share_id", "the share is a clone of a backup, and gets no copy; `tarn recover` makes datasets that can")
	}
	owner, ok := tx.owner(s)
	if !ok || ShownStatus(owner) != tarnv1.Status_STATUS_AVAILABLE {
		return refuseFor(cause.OfStatus(ShownStatus(owner)), "share_id", "the share's active replica is %s; add replicas when it is available",
			statusWord(ShownStatus(owner)))
	}
	return nil
}

// checkReplicaPool enforces at most one replica of a share per pool, and one replication domain for
// all of them.
func (tx *txn) checkReplicaPool(s *tarnv1.Share, h *tarnv1.Host, p *tarnv1.Pool) *Error {
	for r := range tx.s.replicasOf(s.GetId()) {
		if r.GetHostId() == h.GetId() && r.GetPool() == p.GetName() {
			return refuseFor(cause.NoPlace, "pool", "replica %s of the share is on %s already; place elsewhere", r.GetId(), r.GetHost())
		}
	}
	owner, _ := tx.owner(s)
	want := tx.s.domainOf(owner)
	if want == "" || want != p.GetReplicationDomain() {
		return refuseFor(cause.NoPlace, "replication_domain", "pool %s is in replication domain %q, the active replica in %q; place in the same one",
			fullName(h, p.GetName()), p.GetReplicationDomain(), want)
	}
	if types := p.GetReplicationTypes(); len(types) > 0 && !slices.Contains(types, s.GetReplicationType()) {
		return refuseFor(cause.NoPlace, "replication_type", "pool %s does not offer the share's replication_type; place elsewhere",
			fullName(h, p.GetName()))
	}
	return nil
}

// addInstances gives a new replica one instance per existing snapshot.
func (tx *txn) addInstances(s *tarnv1.Share, replicaID string, ids map[string]string) *Error {
	for _, snap := range slices.Collect(tx.s.SnapshotsOfShare(s.GetId())) {
		if snap.GetDeleting() {
			continue
		}
		id := ids[snap.GetId()]
		if id == "" {
			return refuse(Aborted, "snapshot_instance_ids", "snapshot %s was made meanwhile; read the share again and retry", snap.GetId())
		}
		if err := tx.addInstance(id, snap, replicaID); err != nil {
			return err
		}
	}
	return nil
}

func (tx *txn) addInstance(id string, snap *tarnv1.Snapshot, replicaID string) *Error {
	if _, taken := tx.s.SnapshotInstance(id); taken {
		return refuse(AlreadyExists, "instance_ids", "snapshot instance %q exists", id)
	}
	tx.putInstance(&tarnv1.SnapshotInstance{
		Id: id, SnapshotId: snap.GetId(), ShareId: snap.GetShareId(), ReplicaId: replicaID,
		Status: initialInstanceStatus(snap), Progress: "0%", CreatedAt: tx.now,
	})
	return nil
}

func (tx *txn) updateReplicaMetadata(c *raftv1.UpdateReplicaMetadata) (*tarnv1.Replica, *Error) {
	old, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	metadata, err := editMetadata(old.GetMetadata(), c.GetSetMetadata(), c.GetUnsetMetadata(), c.GetReplaceMetadata())
	if err != nil {
		return nil, err
	}
	if err := tx.checkMetadataFits(old.GetMetadata(), metadata); err != nil {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.Metadata = metadata
	return tx.saveReplica(old, next), nil
}

// saveReplica stores next unless nothing changed.
func (tx *txn) saveReplica(old, next *tarnv1.Replica) *tarnv1.Replica {
	if unchanged(old, next) {
		return old
	}
	next.UpdatedAt = tx.now
	tx.putReplica(next)
	return next
}

// deleteReplica marks a replica for deletion. The record is removed when its host has confirmed, or at
// once with force. The last active replica is refused even with force.
func (tx *txn) deleteReplica(c *raftv1.DeleteReplica) (*tarnv1.Replica, *Error) {
	r, err := atRevision("replica", tx.s.Replica, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	s, _ := tx.s.Share(r.GetShareId())
	if c.GetAutomatic() {
		return tx.retire(s, r, c.GetForce())
	}
	if len(Bricks(s)) > 0 {
		return tx.leaveMirror(s, r, c.GetForce())
	}
	if err := tx.checkReplicaDeletable(s, r, c.GetForce()); err != nil {
		return nil, err
	}
	tx.passOwnership(s, r)
	return tx.condemn(r, c.GetForce()), nil
}

func (tx *txn) checkReplicaDeletable(s *tarnv1.Share, r *tarnv1.Replica, force bool) *Error {
	f := s.GetFencing()
	switch {
	case s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED:
		return refuseFor(cause.Unsupported, "id", "the share is not replicated; delete the share instead")
	case f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING && f.GetTargetReplicaId() == r.GetId(),
		!force && tx.s.isPrepared(s) && f.GetPreparing().GetTargetReplicaId() == r.GetId():
		return refuseFor(cause.PromotionRunning, "id", "the replica is being promoted; wait or cancel the promotion first")
	case f.GetOwnerReplicaId() == r.GetId() && tx.nextWritableOwner(s, r) == nil:
		return refuseFor(cause.ActiveReplica, "id", "this is the last active replica; promote another one first, or delete the share")
	case !force && tx.s.minVersion >= Version13 && f.GetRecoveringFrom() == r.GetId() && !Lends(r): // a lent copy stays
		return refuseFor(cause.WouldLoseData, "id", "the share is being recovered from this replica; wait for the recovery, or use force")
	case !force && (Managing(r.GetStatus()) || Unmanaging(r.GetStatus())):
		return refuseFor(cause.WouldLoseData, "status", "replica is %s; unmanage it instead: deleting it would destroy the dataset",
			statusWord(r.GetStatus()))
	}
	return nil
}

// nextWritableOwner returns another active, available replica of a writable share that can become its
// owner; nil if there is none. It serves logs below Version8, whose writable shares have no Mirror.
func (tx *txn) nextWritableOwner(s *tarnv1.Share, except *tarnv1.Replica) *tarnv1.Replica {
	if !writable(s) {
		return nil
	}
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		if r.GetId() != except.GetId() && r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE &&
			r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			return r
		}
	}
	return nil
}

// passOwnership makes another replica the owner of a writable share, under the next epoch, if the
// owner r is being deleted.
func (tx *txn) passOwnership(s *tarnv1.Share, r *tarnv1.Replica) {
	if s.GetFencing().GetOwnerReplicaId() != r.GetId() {
		return
	}
	heir := tx.nextWritableOwner(s, r)
	next := changeShare(s)
	next.Fencing.OwnerReplicaId = heir.GetId()
	tx.nextEpoch(next.GetFencing(), heir.GetHeadGuid())
	tx.saveShare(s, next)
}

// condemn marks a replica deleting, or removes it with force. One that may be away is always removed.
func (tx *txn) condemn(r *tarnv1.Replica, force bool) *tarnv1.Replica {
	if force || MayBeAway(r) {
		tx.orderRemoval(r)
		tx.removeReplica(r)
		return r
	}
	if r.GetStatus() == tarnv1.Status_STATUS_DELETING && r.GetRemovalCheck() == nil {
		return r
	}
	next := tx.changeReplica(r)
	next.Status, next.ManualReset, next.RemovalCheck = tarnv1.Status_STATUS_DELETING, nil, nil
	tx.putReplica(next)
	return next
}

// removeReplica deletes a replica's record and its snapshot instances. Removing the owner also removes
// the share with its rules and snapshots, since only the deletion of a share marks its owner for
// deletion.
func (tx *txn) removeReplica(r *tarnv1.Replica) {
	for _, i := range slices.Collect(tx.s.instancesOn(r.GetId())) {
		tx.removeInstance(i)
	}
	tx.dropReplica(r)
	s, ok := tx.s.Share(r.GetShareId())
	if !ok {
		return
	}
	if s.GetFencing().GetOwnerReplicaId() != r.GetId() {
		tx.purgeRules(s)
		tx.forgetUnheard(s.GetId(), r.GetId())
		tx.settleExtras(s, r)
		if s, ok := tx.s.Share(s.GetId()); ok && tx.s.minVersion >= Version9 && r.GetLaunchedAt() != nil {
			next := changeShare(s)
			next.CopyRemovedAt = tx.now
			tx.saveShare(s, next)
		}
		return
	}
	// Secondaries are left if their hosts are down. If the owner's status was reset by hand, their data stay as orphans.
	for _, other := range tx.s.ReplicasOfShare(s.GetId()) {
		if tx.s.minVersion >= Version12 && hostDestroys(other.GetStatus()) && other.GetRemovalCheck() == nil {
			tx.orderRemoval(other)
		}
		tx.removeReplica(other)
	}
	for _, rule := range slices.Collect(tx.s.AccessRulesOfShare(s.GetId())) {
		tx.dropRule(rule)
	}
	// The snapshots were in the destroyed dataset. A deleted share has none left, but a share whose
	// replica was manually reset to a deleting status may.
	for _, snap := range slices.Collect(tx.s.SnapshotsOfShare(s.GetId())) {
		tx.dropSnapshot(snap)
	}
	tx.removeShare(s)
}

func (tx *txn) resyncReplica(c *raftv1.ResyncReplica) (*tarnv1.Replica, *Error) {
	r, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	s, _ := tx.s.Share(r.GetShareId())
	if s.GetFencing().GetOwnerReplicaId() == r.GetId() || Mirrored(s) { // a brick heals by itself
		return r, nil
	}
	if isLeaving(r.GetStatus()) {
		return nil, refuseFor(cause.OfStatus(r.GetStatus()), "id", "the replica is %s", statusWord(r.GetStatus()))
	}
	next := tx.changeReplica(r)
	next.ResyncGeneration, next.ManualReset = next.GetResyncGeneration()+1, nil
	if guid := c.GetDamagedGuids()[r.GetId()]; guid != 0 {
		next.DamagedGuid, next.DamagedInEpoch = guid, s.GetFencing().GetEpoch()
	}
	target := isFencing(s) && s.GetFencing().GetTargetReplicaId() == r.GetId()
	if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && !target && tx.s.minVersion > baseVersion {
		// The leader would set this in its next round, but a caller waiting for the resync could see
		// in_sync before that.
		next.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	}
	tx.putReplica(next)
	return next, nil
}

// CheckNewReplica returns the refusal that the further replica asked would get on any pool, or nil. The second
// replica of a writable share brings a third.
func (v *View) CheckNewReplica(s *tarnv1.Share, asked *tarnv1.Replica) *Error {
	tx := &txn{s: v.state}
	switch len(Bricks(s)) {
	case 0:
		return cmp.Or(tx.checkReplicable(s), tx.checkQuota(s, replicaUse(s, charge(asked))))
	case 1:
		return tx.checkQuota(s, replicaUse(s, 2))
	}
	return tx.checkQuota(s, replicaUse(s, 1))
}
