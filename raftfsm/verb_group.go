package raftfsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// changeGroup makes a group follow its tree. No member comes or goes during a promotion.
func (tx *txn) changeGroup(c *raftv1.ChangeGroup) *Error {
	group, ok := tx.s.Share(c.GetGroupId())
	switch {
	case !ok || group.GetTree() == nil:
		return missing("group_id", "group", c.GetGroupId())
	case group.GetFencing().GetEpoch() != c.GetEpoch() || isFencing(group) || Unsettled(group) || tx.s.Leaves(group):
		return refuse(Aborted, "epoch", "the group has changed since its tree was surveyed")
	case promoting(group) && len(c.GetFound())+len(c.GetDeparted()) > 0:
		return refuse(Aborted, "epoch", "a promotion of the group is running")
	}
	if len(c.GetContainers()) > 0 {
		next := proto.CloneOf(group)
		next.Tree.Containers = c.GetContainers()
		group = tx.saveShare(group, next)
	}
	if len(c.GetFound())+len(c.GetDeparted())+len(c.GetRenamed()) == 0 {
		return tx.changeMembers(group, c)
	}
	return tx.reshape(group, func() *Error { return tx.changeMembers(group, c) })
}

func (tx *txn) changeMembers(group *tarnv1.Share, c *raftv1.ChangeGroup) *Error {
	members := map[string]*tarnv1.Share{}
	for _, m := range tx.s.MembersOf(group) {
		members[m.GetId()] = m
	}
	for _, id := range c.GetDeparted() {
		group = tx.noteDeparture(group, members[id])
		tx.dismissMember(members[id])
		delete(members, id)
	}
	if len(c.GetDeparted()) > 0 {
		tx.recountSnapshots(group)
	}
	for _, id := range slices.Sorted(maps.Keys(c.GetRenamed())) {
		if m, name := members[id], c.GetRenamed()[id]; m != nil && name != "" {
			next := changeShare(m)
			tx.renameMember(next, group, name)
			members[id] = tx.saveShare(m, next)
		}
	}
	tx.addMembers(group, c.GetFound()[:min(len(c.GetFound()), max(0, MaxMembers-len(members)))])
	for _, wanted := range c.GetCopies() {
		beside, _ := tx.s.Replica(wanted.GetBesideReplicaId())
		tx.count(members[wanted.GetShareId()] != nil && beside.GetShareId() == group.GetId() && tx.addMemberCopy(members[wanted.GetShareId()], beside, wanted.GetReplicaId()))
	}
	for _, id := range slices.Sorted(maps.Keys(c.GetWantedDatasets())) {
		if r, _ := tx.s.Replica(id); members[r.GetShareId()] != nil {
			next := proto.CloneOf(r)
			next.WantedDataset = c.GetWantedDatasets()[id]
			tx.saveReplica(r, next)
		}
	}
	return nil
}

// memberShareName returns GROUP/NAME, cut to the longest name of a share.
func memberShareName(group *tarnv1.Share, member string) string {
	name := group.GetName() + "/" + member
	return strings.ToValidUTF8(name[max(0, len(name)-maxName):], "")
}

// addMembers adopts datasets, parents first. One whose parent has settings and cannot join waits, since it would lack those.
func (tx *txn) addMembers(group *tarnv1.Share, found []*tarnv1.TreeDataset) {
	var refused []string
	for _, d := range found {
		waits := slices.ContainsFunc(refused, func(name string) bool { return isBelow(d.GetName(), name) })
		joined := !waits && tx.addMember(group, d)
		if tx.count(joined); !joined && d.GetSettings() != nil && tx.s.minVersion >= Version15 {
			refused = append(refused, d.GetName())
		}
	}
}

// addMember adopts a dataset of the owner's tree in place. It reports whether that was possible.
func (tx *txn) addMember(group *tarnv1.Share, d *tarnv1.TreeDataset) bool {
	owner, _ := tx.owner(group)
	host, _ := tx.s.Host(owner.GetHostId())
	s := tx.newMember(group, d)
	above, _ := tx.owner(tx.s.Above(s))
	r := &tarnv1.Replica{Id: derivedID(s.GetId(), owner.GetId()), Pool: owner.GetPool(), ManagedFrom: TreeRoot(owner) + "/" + d.GetName(), Keep: above.GetKeep()}
	r.KeepsEarlier = owner.GetKeepsEarlier()
	if d.GetName() == "" || tx.checkPlace(r, s, host) != nil {
		return false
	}
	tx.storeNewShare(s, r, host)
	tx.inheritFormerKeeps(r.GetId(), above)
	tx.raiseAccess(s)
	if tx.s.minVersion < Version15 {
		tx.returnPolicy(r.GetId(), group.GetFormerMemberPolicies()[d.GetName()])
	} else {
		tx.returnSettings(s.GetId(), cmp.Or(d.GetSettings(), tx.takeFormerPolicy(s, r)))
	}
	return true
}

// newMember returns the share for a dataset of a group.
func (tx *txn) newMember(group *tarnv1.Share, d *tarnv1.TreeDataset) *tarnv1.Share {
	s := &tarnv1.Share{
		Id: derivedID(tx.s.index, group.GetId(), d.GetName()), ProjectId: group.GetProjectId(), UserId: group.GetUserId(), Name: memberShareName(group, d.GetName()),
		ShareProto: group.GetShareProto(), ShareTypeId: group.GetShareTypeId(), ShareTypeName: group.GetShareTypeName(),
		InPlace: true, GroupId: group.GetId(), MemberName: d.GetName(),
	}
	if !group.GetTree().GetOwnPaths() {
		s.Path = d.GetPath()
	}
	if policy := group.GetFormerMemberPolicies()[d.GetName()].GetOfShare(); policy != "" && tx.s.minVersion < Version15 {
		s.ExtraSpecs, s.OwnSpecKeys = map[string]string{extraspec.KeepKey: policy}, []string{extraspec.KeepKey}
	}
	tx.followSpecs(s, group, d.GetEncrypted())
	return s
}

func isEncrypted(s *tarnv1.Share) bool { return extraspec.Encrypted(s.GetExtraSpecs()) }

// followSpecs gives a member the extra specs that it inherits, except for its own and those that tarn must not apply to
// its dataset or that depend on it.
func (tx *txn) followSpecs(m, group *tarnv1.Share, encrypted bool) {
	m.ExtraSpecs, m.ReplicationType, m.Rpo = tx.s.specsBelow(group, m), group.GetReplicationType(), group.GetRpo()
	m.SnapshotSupport, m.RevertToSnapshotSupport = group.GetSnapshotSupport(), group.GetRevertToSnapshotSupport()
	m.CreateShareFromSnapshotSupport = group.GetCreateShareFromSnapshotSupport() && (!encrypted || IsBackup(group))
	m.AccessRevision, m.ReadableUntil = max(m.GetAccessRevision(), tx.s.Above(m).GetAccessRevision(), group.GetAccessRevision()), group.GetReadableUntil()
	for _, key := range []string{extraspec.EncryptionKey, extraspec.ReplicasKey, extraspec.OwnerKey, extraspec.GroupKey, extraspec.ModeKey} {
		delete(m.ExtraSpecs, key)
	}
	if WantsAddress(group) { // never below Version9
		delete(m.ExtraSpecs, extraspec.AddressKey)
		delete(m.ExtraSpecs, extraspec.AddressPoolKey)
	}
	if encrypted {
		m.ExtraSpecs[extraspec.EncryptionKey] = "true"
	}
	if encrypted && !IsBackup(group) {
		m.ExtraSpecs[extraspec.FromSnapshotKey] = "false"
	}
}

// addMemberCopy gives a member a copy beside a copy of its group's share. It reports whether that was possible.
// orphan is the id of a replica whose dataset is there already, or "".
func (tx *txn) addMemberCopy(m *tarnv1.Share, beside *tarnv1.Replica, orphan string) bool {
	host, _ := tx.s.Host(beside.GetHostId())
	asked := &tarnv1.Replica{
		Id: derivedID(m.GetId(), tx.s.index, beside.GetId()), Pool: beside.GetPool(), Dataset: TreeRoot(beside) + "/" + m.GetMemberName(),
		Keep: beside.GetKeep(), NoHistory: beside.GetNoHistory(), KeepsEarlier: beside.GetKeepsEarlier(),
	}
	if orphan != "" && tx.s.IsFreeID(orphan) {
		asked.Id = orphan
	}
	if asked.Offsite = beside.GetOffsite(); IsOffsite(beside) {
		asked.Dataset = ""
	}
	if !HasData(beside) || tx.s.Beside(m, beside) != nil || tx.checkReplicable(m) != nil || tx.checkPlace(asked, m, host) != nil {
		return false
	}
	if !MayBeAway(beside) && tx.addInstances(m, asked.GetId(), tx.derivedInstances(m, asked.GetId())) != nil {
		return false
	}
	r := tx.newReplica(asked, m, host)
	tx.inheritKeep(m, r, beside)
	r.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	tx.putReplica(r)
	return true
}

// derivedInstances returns the ids, by snapshot, of the instances on a replica that the state machine adds itself.
func (tx *txn) derivedInstances(s *tarnv1.Share, replicaID string) map[string]string {
	ids := map[string]string{}
	for snap := range tx.s.SnapshotsOfShare(s.GetId()) {
		ids[snap.GetId()] = derivedID(snap.GetId(), replicaID)
	}
	return ids
}

// dismissMember takes a share out of its group. Its dataset is given back if it still exists, and its
// copies are kept as divergent copies. m may be nil.
func (tx *txn) dismissMember(m *tarnv1.Share) {
	if m == nil {
		return
	}
	for _, r := range tx.s.ReplicasOfShare(m.GetId()) {
		if r.GetId() == m.GetFencing().GetOwnerReplicaId() || IsOffsite(r) {
			tx.markUnmanaging(r)
		} else if !IsGoing(r) || r.GetRemovalCheck() != nil {
			next := tx.changeReplica(r)
			next.Status, next.ManualReset, next.Replaced, next.WantedDataset = tarnv1.Status_STATUS_DELETING, nil, true, ""
			tx.putReplica(next)
		}
	}
}

// recountSnapshots keeps the snapshots of a group that are not complete yet from waiting for former members.
func (tx *txn) recountSnapshots(group *tarnv1.Share) {
	if tx.s.minVersion < Version9 {
		return
	}
	for _, whole := range slices.Collect(tx.s.SnapshotsOfShare(group.GetId())) {
		parts := append(tx.s.MemberSnapshots(whole), whole)
		if int(whole.GetGroupSize()) <= len(parts) || !slices.ContainsFunc(parts, func(p *tarnv1.Snapshot) bool { return p.GetGuid() == 0 }) {
			continue
		}
		for _, part := range parts {
			next := proto.CloneOf(part)
			next.GroupSize = int32(len(parts))
			tx.putSnapshot(next)
		}
	}
}
