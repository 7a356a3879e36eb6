package raftfsm

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// addressee returns the share that a command names, and the replica if it names one.
func (s *state) addressee(args proto.Message) (share *tarnv1.Share, replica *tarnv1.Replica) {
	var shareID string
	switch c := args.(type) {
	case *raftv1.PromoteReplica, *raftv1.DeleteReplica, *raftv1.UnmanageReplica, *raftv1.ResyncReplica, *raftv1.VerifyReplica, *raftv1.SetReplicaKeep,
		*raftv1.SetReplicaOffsite:
		replica, _ = s.Replica(c.(interface{ GetId() string }).GetId())
		shareID = replica.GetShareId()
	case *raftv1.DeleteShare, *raftv1.SoftDeleteShare, *raftv1.UnmanageShare, *raftv1.SetShareSpecs, *raftv1.ResizeShare, *raftv1.RevertShare,
		*raftv1.UpdateShare, *raftv1.ResetShareStatus:
		shareID = c.(interface{ GetId() string }).GetId()
	case *raftv1.BeginPromotion, *raftv1.CancelPromotion, *raftv1.Activate, *raftv1.AcknowledgeLoss:
		shareID = c.(interface{ GetShareId() string }).GetShareId()
	case *raftv1.UpdateAccess, *raftv1.DenyAccess:
		rule, _ := s.AccessRule(c.(interface{ GetId() string }).GetId())
		shareID = rule.GetShareId()
	case *raftv1.AllowAccess:
		shareID = c.GetAccessRule().GetShareId()
	case *raftv1.CreateReplica:
		shareID = c.GetReplica().GetShareId()
	case *raftv1.CreateSnapshot:
		shareID = c.GetSnapshot().GetShareId()
	case *raftv1.DeleteSnapshot, *raftv1.UnmanageSnapshot:
		snap, _ := s.Snapshot(c.(interface{ GetId() string }).GetId())
		shareID = snap.GetShareId()
	}
	share, _ = s.Share(shareID)
	return share, replica
}

// spread repeats for the members a command that was applied to the share of their group. group and r are the
// records that the command named, as they were before it. One refusal refuses the whole command.
func (tx *txn) spread(group *tarnv1.Share, r *tarnv1.Replica, args proto.Message) *Error {
	members := tx.s.MembersOf(group)
	if c, ok := args.(*raftv1.DeleteShare); ok && c.GetForce() && tx.s.KeepsDataset(group) { // it overtakes a deletion that waits
		members = slices.Collect(tx.s.AllMembers(group.GetId()))
	}
	if err := tx.spreadToGroup(group, members, args); err != nil {
		return err
	}
	if c, ok := args.(*raftv1.SetReplicaKeep); ok && tx.s.minVersion >= Version15 {
		return tx.spreadKeepBelow(group, r, c.GetNow())
	}
	for _, m := range members {
		if err := tx.spreadTo(m, group, r, args); err != nil {
			err.Message = fmt.Sprintf("member %q: %s", m.GetName(), err.Message)
			return err
		}
	}
	if _, moved := args.(*raftv1.Activate); moved {
		tx.recountSnapshots(group)
	}
	return nil
}

// spreadToGroup takes the steps of spread that concern the group's share itself.
func (tx *txn) spreadToGroup(group *tarnv1.Share, members []*tarnv1.Share, args proto.Message) *Error {
	now, _ := tx.s.Share(group.GetId())
	switch c := args.(type) {
	case *raftv1.SetShareSpecs:
		return tx.s.CheckGroupSpecs(now.GetReplicationType(), now)
	case *raftv1.CreateSnapshot:
		snap, _ := tx.s.Snapshot(c.GetSnapshot().GetId())
		if snap.GetFromHistory() || snap.GetManagedFrom() != "" {
			return tx.s.CheckMethod("CreateSnapshot at", "share_id", group)
		}
		if snap.GetGroupSize() == 0 {
			next := proto.CloneOf(snap)
			next.GroupSnapshotId, next.GroupSize = snap.GetId(), int32(len(members)+1)
			tx.putSnapshot(next)
		}
	case *raftv1.UnmanageShare, *raftv1.UnmanageReplica:
		for _, r := range tx.s.ReplicasOfShare(group.GetId()) {
			if r.GetContainer() != "" && Unmanaging(r.GetStatus()) { // its dataset is an empty one of tarn's
				tx.condemn(r, false)
			}
		}
	}
	return nil
}

func (tx *txn) spreadTo(m, group *tarnv1.Share, r *tarnv1.Replica, args proto.Message) (err *Error) {
	now, _ := tx.s.Share(group.GetId())
	switch c := args.(type) {
	case *raftv1.PromoteReplica:
		return tx.promoteMember(m, group, r, c)
	case *raftv1.BeginPromotion:
		if preparedPromotion(m).GetOpId() == c.GetOpId() {
			_, err = tx.beginPromotion(&raftv1.BeginPromotion{ShareId: m.GetId(), OpId: c.GetOpId(), Wait: c.GetWait()})
		}
	case *raftv1.CancelPromotion:
		if InPromotion(m, c.GetOpId()) {
			_, err = tx.cancelPromotion(&raftv1.CancelPromotion{ShareId: m.GetId(), OpId: c.GetOpId(), UnlessForced: c.GetUnlessForced()})
		}
	case *raftv1.Activate:
		if isFencing(group) {
			return tx.activateMember(m, c)
		}
	case *raftv1.AcknowledgeLoss:
		tx.forgetLosses(m, func(l *tarnv1.Loss) bool { return !hasLossAt(now, l) })
	case *raftv1.SetShareSpecs:
		tx.follow(m, c.GetNow() && tx.s.HasGroupsPolicy(m))
	case *raftv1.SetReplicaKeep:
		if beside := tx.s.Beside(m, r); beside != nil {
			return tx.spreadKeep(m, beside, r, c)
		}
	case *raftv1.AllowAccess, *raftv1.UpdateAccess, *raftv1.DenyAccess:
		if now.GetAccessRevision() != group.GetAccessRevision() {
			tx.raiseAccess(m)
		}
	case *raftv1.CreateSnapshot:
		return tx.snapshotMember(m, c.GetSnapshot().GetId())
	case *raftv1.DeleteSnapshot:
		if snap, ok := tx.s.Snapshot(derivedID(c.GetId(), m.GetId())); ok {
			_, err = tx.deleteSnapshot(&raftv1.DeleteSnapshot{Id: snap.GetId(), Force: c.GetForce()})
		}
	case *raftv1.DeleteShare:
		return tx.endShare(m, c.GetForce(), tx.s.KeepsDataset(group))
	case *raftv1.RevertShare, *raftv1.ResetShareStatus, *raftv1.UpdateShare, *raftv1.UnmanageSnapshot:
		if tx.s.minVersion >= Version9 {
			return tx.spreadSince9(m, group, args)
		}
	case *raftv1.UnmanageShare:
		_, err = tx.unmanageShare(&raftv1.UnmanageShare{Id: m.GetId()})
	default:
		if beside := tx.s.Beside(m, r); beside != nil {
			return tx.spreadToReplica(beside, args)
		}
	}
	return err
}

// spreadSince9 is spreadTo for the commands that reached only the group's share below Version9.
func (tx *txn) spreadSince9(m, group *tarnv1.Share, args proto.Message) (err *Error) {
	switch c := args.(type) {
	case *raftv1.RevertShare:
		return tx.revertMember(m, c)
	case *raftv1.ResetShareStatus:
		if isReverting(m) && c.GetStatus() == tarnv1.Status_STATUS_AVAILABLE {
			_, err = tx.resetShareStatus(&raftv1.ResetShareStatus{Id: m.GetId(), Status: c.GetStatus()})
		}
	case *raftv1.UpdateShare:
		if now, _ := tx.s.Share(group.GetId()); now.GetName() != group.GetName() {
			next := changeShare(m)
			next.Name = memberShareName(now, m.GetMemberName())
			tx.saveShare(m, next)
		}
	case *raftv1.UnmanageSnapshot:
		if snap, ok := tx.s.Snapshot(derivedID(c.GetId(), m.GetId())); ok {
			_, err = tx.unmanageSnapshot(&raftv1.UnmanageSnapshot{Id: snap.GetId()})
		}
	}
	return err
}

// hasLossAt reports whether a share still has the loss of the promotion that caused l.
func hasLossAt(s *tarnv1.Share, l *tarnv1.Loss) bool {
	return partOf(l, s.GetLosses()) != nil
}

func (tx *txn) spreadToReplica(r *tarnv1.Replica, args proto.Message) (err *Error) {
	switch c := args.(type) {
	case *raftv1.DeleteReplica:
		_, err = tx.deleteReplica(&raftv1.DeleteReplica{Id: r.GetId(), Force: c.GetForce(), Automatic: c.GetAutomatic()})
	case *raftv1.SetReplicaOffsite:
		_, err = tx.setReplicaOffsite(&raftv1.SetReplicaOffsite{Id: r.GetId(), Offsite: c.GetOffsite()})
	case *raftv1.UnmanageReplica:
		if !IsGoing(r) {
			_, err = tx.unmanageReplica(&raftv1.UnmanageReplica{Id: r.GetId()})
		}
	case *raftv1.VerifyReplica:
		if tx.s.CheckVerifiable(r) == nil {
			_, err = tx.verifyReplica(&raftv1.VerifyReplica{Id: r.GetId()})
		}
	case *raftv1.ResyncReplica:
		if !IsGoing(r) {
			_, err = tx.resyncReplica(&raftv1.ResyncReplica{Id: r.GetId(), DamagedGuids: c.GetDamagedGuids()})
		}
	}
	return err
}

// promoteMember makes a member take part in the promotion of the replica r of its group. A forced promotion
// leaves out a member that has no data beside r.
func (tx *txn) promoteMember(m, group *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) *Error {
	target := tx.s.Beside(m, r)
	repeated := group.GetFencing().GetOpId() == c.GetOpId() || preparedPromotion(group).GetOpId() == c.GetOpId()
	switch {
	case c.GetLastResort() || repeated && !InPromotion(m, c.GetOpId()):
		return nil
	case !HasData(target):
		if err := tx.checkLeftBehind(m, r, c); err != nil {
			return err
		}
		tx.cancelPreparation(m)
		return nil
	}
	own := proto.CloneOf(c)
	own.Id, own.ExpectedEpoch = target.GetId(), m.GetFencing().GetEpoch()
	if own.Consent != nil {
		own.Consent.HeadGuid = 0 // it names a snapshot of the group's share
	}
	if _, err := tx.promoteReplica(own, tx.actor); err != nil && !(repeated && isFencing(m)) { // a member may be a step ahead
		return err
	}
	return nil
}

// checkLeftBehind refuses the promotion of a group's replica r if that must not leave out m, which has no data beside r.
func (tx *txn) checkLeftBehind(m *tarnv1.Share, r *tarnv1.Replica, c *raftv1.PromoteReplica) *Error {
	switch {
	case c.GetMode() == tarnv1.PromotionMode_PROMOTION_MODE_PLANNED:
		return refuseFor(cause.NotInSync, "id", "it has no copy on %s yet; nothing was stopped: promote when the copy is in sync", r.GetHost())
	case c.GetConsent().GetMaxLoss() != nil:
		return refuseFor(cause.NeedsConsent, "max_loss", "it has no copy on %s, so all its data would stay behind; promote without --max-loss", r.GetHost())
	}
	if other := tx.s.PresentCopy(m); other != nil {
		return refuseFor(cause.WouldLoseData, "id", "it has no copy on %s, but one on %s: promote the group there, or delete that copy first", r.GetHost(), other.GetHost())
	}
	return nil
}

// PresentCopy returns a complete copy of a member that keeps a forced promotion from leaving that member behind, or nil.
func (s *state) PresentCopy(m *tarnv1.Share) *tarnv1.Replica {
	for other := range s.replicasOf(m.GetId()) {
		if HasData(other) && !MayBeAway(other) && other.GetId() != m.GetFencing().GetOwnerReplicaId() {
			return other
		}
	}
	return nil
}

// activateMember gives a member to the new owner of its group. A member that was left out has no data there.
// Its record goes, and its datasets stay on their hosts as orphans.
func (tx *txn) activateMember(m *tarnv1.Share, c *raftv1.Activate) *Error {
	if InPromotion(m, c.GetOpId()) {
		at, ok := slices.BinarySearchFunc(c.GetMembers(), m.GetId(), func(a *raftv1.Activate, id string) int { return strings.Compare(a.GetShareId(), id) })
		if !ok {
			return refuseFor(cause.Busy, "members", "it is not ready to move")
		}
		tx.takeNameOfInstant(m)
		_, err := tx.activate(c.GetMembers()[at])
		return err
	}
	owner, _ := tx.owner(m)
	tx.removeReplica(owner)
	return nil
}

// snapshotMember gives a member its snapshot of the instant of the group's snapshot.
func (tx *txn) snapshotMember(m *tarnv1.Share, groupSnapshotID string) *Error {
	whole, _ := tx.s.Snapshot(groupSnapshotID)
	if whole.GetRevision() != tx.s.index {
		return nil // the command is a repetition
	}
	c := &raftv1.CreateSnapshot{InstanceIds: map[string]string{}, Snapshot: &tarnv1.Snapshot{
		Id: derivedID(groupSnapshotID, m.GetId()), ShareId: m.GetId(), UserId: whole.GetUserId(), Name: whole.GetName(), Description: whole.GetDescription(),
		GroupSnapshotId: groupSnapshotID, GroupSize: whole.GetGroupSize(),
	}}
	for r := range tx.s.replicasOf(m.GetId()) {
		c.InstanceIds[r.GetId()] = derivedID(groupSnapshotID, r.GetId())
	}
	_, err := tx.createSnapshot(c)
	return err
}

// MemberSnapshots returns the snapshots that the present members of a group took with the group's snapshot.
func (s *state) MemberSnapshots(whole *tarnv1.Snapshot) (all []*tarnv1.Snapshot) {
	for m := range s.AllMembers(whole.GetShareId()) {
		if snap, ok := s.Snapshot(derivedID(whole.GetId(), m.GetId())); ok && !s.Leaves(m) {
			all = append(all, snap)
		}
	}
	return all
}
