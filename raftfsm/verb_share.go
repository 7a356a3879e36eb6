package raftfsm

import (
	"cmp"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (tx *txn) createShare(c *raftv1.CreateShare) (*tarnv1.Share, *Error) {
	share, replica := c.GetShare(), c.GetReplica()
	if err := tx.checkNewShare(share, replica); err != nil {
		return nil, err
	}
	share.GroupId, share.MemberName, share.Members = "", "", 0 // members come from changeGroup
	old, exists := tx.s.Share(share.GetId())
	if exists && !tx.isForeign(old.GetProjectId(), share.GetProjectId()) {
		if !sameByVersion(tx.s, sameShare, sameShare6)(old, share) || !tx.s.sameManaged(share.GetId(), replica.GetManagedFrom()) {
			return nil, refuse(AlreadyExists, "id", "share %q exists with other content", share.GetId())
		}
		return old, nil
	}
	if _, taken := tx.s.Replica(replica.GetId()); taken {
		return nil, refuse(AlreadyExists, "replica.id", "replica %q exists", replica.GetId())
	}
	if err := tx.checkRemoved("replica.id", replica.GetId()); err != nil {
		return nil, err
	}
	if err := tx.inheritType(share); err != nil {
		return nil, err
	}
	host, pool, err := tx.placement(replica)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkNewBackup(share, replica, host), tx.checkManaged(replica, share, host), tx.checkPlace(replica, share, host), tx.checkTree(replica, share, host)); err != nil {
		return nil, err
	}
	if err := cmp.Or(tx.checkCloneSource(share, host, pool), tx.startMirror(share, replica), tx.checkOrigin(share, replica)); err != nil {
		return nil, err
	}
	if err := tx.checkMetadataFits(nil, share.GetMetadata()); err != nil {
		return nil, err
	}
	if err := tx.checkQuota(share, shareUse(share).plus(replicaUse(share, 1))); err != nil {
		return nil, err
	}
	if exists {
		return nil, refuseForeign()
	}
	if err := tx.connectShare(share, replica, host); err != nil {
		return nil, err
	}
	tx.storeNewShare(share, replica, host)
	return share, tx.cloneMembers(share, replica, c.GetMemberOrigins())
}

func (tx *txn) checkNewShare(s *tarnv1.Share, r *tarnv1.Replica) *Error {
	switch {
	case s.GetId() == "":
		return refuse(InvalidArgument, "id", "must be set")
	case s.GetProjectId() == "":
		return refuse(InvalidArgument, "project_id", "must be set")
	case s.GetSizeGib() < 1 && (s.GetSizeGib() < 0 || r.GetManagedFrom() == ""):
		return refuse(InvalidArgument, "size_gib", "is %d, must be 1 or more", s.GetSizeGib())
	case r.GetManagedFrom() != "" && Cloned(s):
		return refuse(InvalidArgument, "snapshot_id", "a share starts from a snapshot or from a dataset, not both")
	case r.GetId() == "":
		return refuse(InvalidArgument, "replica.id", "must be set")
	case r.GetShareId() != "" && r.GetShareId() != s.GetId():
		return refuse(InvalidArgument, "replica.share_id", "names another share")
	}
	if err := tx.checkNames(s.GetName(), s.GetDescription()); err != nil {
		return err
	}
	return checkMetadata(s.GetMetadata())
}

// inheritType gives a new share the extra specs of its type, except for the share's own keys. It
// refuses if the type has changed since the request was planned.
func (tx *txn) inheritType(s *tarnv1.Share) *Error {
	t, ok := tx.s.ShareType(s.GetShareTypeId())
	if !ok {
		return missing("share_type_id", "share type", s.GetShareTypeId())
	}
	if tx.s.minVersion < Version7 {
		s.OwnSpecKeys = nil
	}
	if len(s.GetExtraSpecs()) == 0 && len(s.GetOwnSpecKeys()) == 0 {
		s.ExtraSpecs = t.GetExtraSpecs()
	}
	if !followsType(s.GetExtraSpecs(), s.GetOwnSpecKeys(), t) {
		return refuse(Aborted, "share_type_id", "share type %q changed while the share was placed; retry", t.GetName())
	}
	s.ShareTypeId, s.ShareTypeName = t.GetId(), t.GetName()
	return tx.applySpecs(s, s)
}

// placement returns the host and pool that the scheduler chose, after checking that the host still
// accepts new replicas and has the pool.
func (tx *txn) placement(r *tarnv1.Replica) (*tarnv1.Host, *tarnv1.Pool, *Error) {
	h, ok := tx.s.Host(r.GetHostId())
	if !ok {
		return nil, nil, refuseFor(cause.NoPlace, "host_id", "host %q is not registered; place again", r.GetHostId())
	}
	if h.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED {
		return nil, nil, refuseFor(cause.NoPlace, "host_id", "host %s takes no new replicas, it is %s; place elsewhere",
			h.GetName(), adminStateWord(h.GetAdminState()))
	}
	if h.GetState() != tarnv1.HostState_HOST_STATE_UP {
		return nil, nil, refuseFor(cause.HostDown, "host_id", "host %s is down; place elsewhere", h.GetName())
	}
	if s, _ := tx.s.Share(r.GetShareId()); h.GetOffsite() && (s == nil || Mirrored(s)) {
		return nil, nil, refuseFor(cause.NoPlace, "host_id", "host %s is off-site, and serves no share; place elsewhere", h.GetName())
	}
	p, ok := poolOf(h, r.GetPool())
	if !ok {
		return nil, nil, refuseFor(cause.NoPlace, "pool", "host %s has no pool %q; place again", h.GetName(), r.GetPool())
	}
	return h, p, nil
}

// checkCloneSource validates a share that is made from a snapshot. It must be placed on a pool where
// the snapshot can be cloned or pulled from another replica.
func (tx *txn) checkCloneSource(s *tarnv1.Share, h *tarnv1.Host, p *tarnv1.Pool) *Error {
	if s.GetSnapshotId() == "" {
		return nil
	}
	snap, ok := tx.s.Snapshot(s.GetSnapshotId())
	if !ok || snap.GetProjectId() != s.GetProjectId() {
		return missing("snapshot_id", "snapshot", s.GetSnapshotId())
	}
	source, _ := tx.s.Share(snap.GetShareId())
	switch {
	case IsBackup(source):
		return tx.s.CheckMethod("CreateShare", "snapshot_id", source)
	case !source.GetCreateShareFromSnapshotSupport():
		return refuseFor(cause.Unsupported, "snapshot_id", "%sshare %s has no create_share_from_snapshot_support", tx.wording("", "the type of "), source.GetId())
	case isReverting(source):
		return refuseFor(cause.Busy, "snapshot_id", "share %s is being reverted; wait until it is available", source.GetId())
	case tx.s.SnapshotStatus(snap) != tarnv1.Status_STATUS_AVAILABLE || snap.GetGuid() == 0:
		return refuseFor(cause.OfStatus(tx.s.SnapshotStatus(snap)), "snapshot_id", "snapshot %s is %s; wait until it is available",
			snap.GetId(), statusWord(tx.s.SnapshotStatus(snap)))
	case s.GetSizeGib() < snap.GetSizeGib():
		return refuse(InvalidArgument, "size_gib", "is %d, must be at least the snapshot's %d", s.GetSizeGib(), snap.GetSizeGib())
	case !tx.reachable(snap, h, p):
		return refuseFor(cause.NoPlace, "pool", "no copy of snapshot %s is on pool %s of host %s nor in its replication domain; place again",
			snap.GetId(), p.GetName(), h.GetName())
	}
	return nil
}

func (tx *txn) reachable(snap *tarnv1.Snapshot, h *tarnv1.Host, p *tarnv1.Pool) bool {
	for i := range tx.s.InstancesOfSnapshot(snap.GetId()) {
		if i.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			continue
		}
		r, _ := tx.s.Replica(i.GetReplicaId())
		if r.GetHostId() == h.GetId() && r.GetPool() == p.GetName() {
			return true
		}
		if d := tx.s.domainOf(r); d != "" && d == p.GetReplicationDomain() {
			return true
		}
	}
	return false
}

// domainOf returns the replication domain of a replica's pool.
func (s *state) domainOf(r *tarnv1.Replica) string {
	h, _ := s.Host(r.GetHostId())
	p, _ := poolOf(h, r.GetPool())
	return p.GetReplicationDomain()
}

func (tx *txn) storeNewShare(s *tarnv1.Share, r *tarnv1.Replica, h *tarnv1.Host) {
	s.CreatedAt, s.UpdatedAt = tx.now, nil
	s.PendingSizeGib, s.AccessRevision, s.RootRevision = 0, 0, tx.initialRootRevision(s, r)
	s.ResizeStatus, s.FormerAddresses, s.HomeZone = tarnv1.Status_STATUS_AVAILABLE, nil, ""
	if clearShareOutput(s); s.GetTree() != nil {
		s.GroupId = s.GetId()
	}
	s.Fencing = &tarnv1.Fencing{
		Epoch: 1, Phase: tarnv1.FencingPhase_FENCING_PHASE_ACTIVE, OwnerReplicaId: r.GetId(),
		Lineage: []*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: r.GetId(), At: tx.now}},
	}
	first := tx.newReplica(r, s, h)
	if tx.s.minVersion >= Version12 {
		s.FirstZone = first.GetAvailabilityZone()
	}
	s.HomeZone = tx.homeZone(s, first)
	tx.putShare(s)
	if s.GetReplicationType() != tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		first.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	}
	if Cloned(s) {
		first.Status = tarnv1.Status_STATUS_CREATING_FROM_SNAPSHOT
	}
	tx.putReplica(first)
}

// newReplica returns the initial record of a replica. It copies from asked only the fields that a
// request may set.
func (tx *txn) newReplica(asked *tarnv1.Replica, s *tarnv1.Share, h *tarnv1.Host) *tarnv1.Replica {
	r := &tarnv1.Replica{
		Id: asked.GetId(), ShareId: s.GetId(), ProjectId: s.GetProjectId(),
		Status: tarnv1.Status_STATUS_CREATING, AvailabilityZone: tx.zoneOf(h, asked.GetPool()),
		Host: fullName(h, asked.GetPool()), HostId: h.GetId(), Pool: asked.GetPool(),
		CreatedAt: tx.now, Metadata: asked.GetMetadata(), ManagedFrom: asked.GetManagedFrom(), ShareServer: asked.GetShareServer(),
		Keep: asked.GetKeep(), NoHistory: asked.GetNoHistory(), Dataset: tx.s.DatasetOf(asked, s, h), Container: tx.containerOf(asked, s),
	}
	if r.GetManagedFrom() != "" {
		r.Status = tarnv1.Status_STATUS_MANAGE_STARTING
	}
	if tx.s.minVersion >= Version9 {
		r.KeepsEarlier = asked.GetKeepsEarlier()
	}
	if tx.s.minVersion >= Version11 {
		r.SpareFor, r.MovesFrom, r.WantedZones, r.DisplacedInEpoch = asked.GetSpareFor(), asked.GetMovesFrom(), asked.GetWantedZones(), asked.GetDisplacedInEpoch()
	}
	if h.GetOffsite() {
		r.Offsite, r.Keep, r.Container = offsiteSettings(asked.GetOffsite(), false), cmp.Or(r.GetKeep(), extraspec.OffsiteKeep), ""
	} else if IsLocalCopy(asked) {
		r.Offsite = offsiteSettings(asked.GetOffsite(), true)
	}
	if guid := asked.GetOffsite().GetPoolGuid(); guid != "" && MayBeAway(r) && tx.s.minVersion >= Version10 {
		r.Offsite.PoolGuid = guid // a member's copy belongs on the pool of its group's
	}
	tx.notePool(r, h)
	return r
}

// fullName returns a pool's name in the form host@backend#pool.
func fullName(h *tarnv1.Host, pool string) string {
	return h.GetName() + "@" + h.GetBackend() + "#" + pool
}

func clearShareOutput(s *tarnv1.Share) {
	s.Status, s.AvailabilityZone, s.Host, s.HasReplicas = 0, "", "", false
	s.AccessRulesStatus, s.Progress, s.ExportLocations, s.ShareServerId, s.Histories = 0, "", nil, "", nil
	s.KeepsDataset = false
}

func (tx *txn) updateShare(c *raftv1.UpdateShare) (*tarnv1.Share, *Error) {
	old, err := atRevision("share", tx.s.Share, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	if err := tx.checkNames(c.GetName(), c.GetDescription()); err != nil {
		return nil, err
	}
	metadata, err := editMetadata(old.GetMetadata(), c.GetSetMetadata(), c.GetUnsetMetadata(), c.GetReplaceMetadata())
	if err != nil {
		return nil, err
	}
	if err := tx.checkMetadataFits(old.GetMetadata(), metadata); err != nil {
		return nil, err
	}
	next := changeShare(old)
	next.Metadata = metadata
	if c.Name != nil {
		next.Name = c.GetName()
	}
	if c.Description != nil {
		next.Description = c.GetDescription()
	}
	if c.IsPublic != nil {
		next.IsPublic = c.GetIsPublic()
	}
	return tx.saveShare(old, next), nil
}

// saveShare stores next unless nothing changed: a retry must not raise the revision.
func (tx *txn) saveShare(old, next *tarnv1.Share) *tarnv1.Share {
	if unchanged(old, next) {
		return old
	}
	next.UpdatedAt = tx.now
	tx.markRootChange(old, next)
	tx.recordPromotion(next)
	if next.GetGroupId() != "" && isReverting(old) != isReverting(next) && tx.s.minVersion >= Version9 {
		tx.touchPaused(next)
	}
	tx.putShare(next)
	return next
}

// HasPersonsDataset reports whether the dataset of a share's active replica is a person's: it was adopted in place, or a
// failover or a finished recovery has put it in the place of such a one. The source of a backup has rules of its own.
func (s *state) HasPersonsDataset(share *tarnv1.Share) bool {
	if IsMember(share) {
		share, _ = s.Share(share.GetGroupId())
	}
	inPlace := share.GetInPlace() || share.GetTree().GetContainer()
	isTarns := Cloned(share) || Recovering(share)
	return inPlace && !isTarns && !IsBackup(share)
}

// KeepsDataset reports whether the deletion of a share gives its active replica's dataset back.
func (s *state) KeepsDataset(share *tarnv1.Share) bool {
	return s.minVersion >= Version15 && s.HasPersonsDataset(share)
}

// CheckDeletionKeeps refuses the deletion of a share while the log's version would let it destroy a person's dataset.
// Only proposers ask, since stored logs have such deletions.
func (v *View) CheckDeletionKeeps(share *tarnv1.Share) *Error {
	if v.HasPersonsDataset(share) && !v.KeepsDataset(share) {
		return refuseFor(cause.NeedsUpgrade, "id", "until all control-plane nodes are upgraded, that would destroy its dataset; "+
			"`tarn share unmanage %s` gives it back", share.GetId())
	}
	return nil
}

func (tx *txn) deleteShare(c *raftv1.DeleteShare) (*tarnv1.Share, *Error) {
	s, err := atRevision("share", tx.s.Share, c.GetId(), c.GetExpectedRevision())
	if err != nil {
		return nil, err
	}
	if err := tx.endShare(s, c.GetForce(), tx.s.KeepsDataset(s)); err != nil {
		return nil, err
	}
	return s, nil
}

// endShare marks the share's replicas for deletion: the only one, or those that tarn:replicas maintains. With keeps the
// active one is given back instead. The record is removed when that replica's host has confirmed.
func (tx *txn) endShare(s *tarnv1.Share, force, keeps bool) *Error {
	if err := tx.checkShareDeletable(s, force, keeps); err != nil {
		return err
	}
	tx.endMirror(s)
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		if r.GetId() != s.GetFencing().GetOwnerReplicaId() {
			tx.condemn(r, force)
		}
	}
	owner, ok := tx.owner(s)
	isPersons := keeps && owner.GetContainer() == "" // a container's dataset is an empty one of tarn's
	switch {
	case !ok:
	case !isPersons || hostDestroys(owner.GetStatus()):
		tx.condemn(owner, force)
	case force:
		tx.orderReturn(s, owner)
		tx.removeReplica(owner)
	default:
		next := tx.changeReplica(tx.markUnmanaging(owner))
		next.StaysUnexported = true
		tx.putReplica(next)
	}
	return nil
}

// checkNoAdoptedCopy refuses to delete with its share a copy whose dataset tarn has not created, such as a former owner's.
func (tx *txn) checkNoAdoptedCopy(s *tarnv1.Share) *Error {
	for r := range tx.s.replicasOf(s.GetId()) {
		if isCopy := r.GetId() != s.GetFencing().GetOwnerReplicaId(); isCopy && r.GetManagedFrom() != "" && !IsGoing(r) {
			return refuseFor(cause.HasReplicas, "id", "replica %s is a dataset that tarn has adopted; delete or unmanage it first", r.GetId())
		}
	}
	return nil
}

func (tx *txn) checkShareDeletable(s *tarnv1.Share, force, keeps bool) *Error {
	if err := checkUnlocked(tx.s.LocksOfShare(s.GetId())); err != nil {
		return err
	}
	if owner, _ := tx.owner(s); keeps && Unmanaging(owner.GetStatus()) { // the request is repeated
		return nil
	}
	if err := tx.checkNoAdoptedCopy(s); keeps && err != nil {
		return err
	}
	if n := tx.s.countReplicas(s.GetId()); n > 1 && !tx.s.deletesSecondaries(s) && !(force && Mirrored(s)) {
		if len(Bricks(s)) > 1 {
			return refuseFor(cause.HasReplicas, "id", "share has %d replicas; delete one first, and a second one goes with it", n)
		}
		return refuseFor(cause.HasReplicas, "id", "share has %d replicas; delete all but the active one first", n)
	}
	if snap, has := first(tx.s.SnapshotsOfShare(s.GetId())); has {
		return refuseFor(cause.HasSnapshots, "id", "share has snapshots, %s for one; delete them first", snap.GetId())
	}
	if s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_FENCING {
		return refuseFor(cause.PromotionRunning, "id", "a promotion of the share is running; wait or cancel it first")
	}
	switch st := tx.s.ShareStatus(s); {
	case force, keeps && Managing(st):
	case Managing(st) || Unmanaging(st):
		return refuseFor(cause.WouldLoseData, "status", "share is %s; unmanage it instead: deleting it would destroy the dataset", statusWord(st))
	case !deletable(st):
		return refuseFor(cause.OfStatus(st), "status", "share is %s; wait until it is available, or force the deletion", statusWord(st))
	}
	return nil
}

// deletable reports whether a share with this status may be deleted without force. It includes
// deleting, so that the request is idempotent.
func deletable(st tarnv1.Status) bool {
	switch st {
	case tarnv1.Status_STATUS_AVAILABLE, tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_DELETING,
		tarnv1.Status_STATUS_ERROR_DELETING, tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR,
		tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR, tarnv1.Status_STATUS_REVERTING_ERROR:
		return true
	}
	return false
}
