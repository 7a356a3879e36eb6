package raftfsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A dataset is put aside together with its children. So the members below one that is being reverted are paused:
// they stay unmounted, and begin their own reverts when it is done.

// pastCapability is the capability of a host whose agent can revert and clone trees, and keep local copies.
const pastCapability = "tree_past"

// PastDir is the dataset, below a pool, that holds the clones of groups.
const PastDir = "tarn-past"

// GroupReverts reports whether a group's share or one of its members is being reverted.
func (s *state) GroupReverts(group *tarnv1.Share) bool {
	_, reverts := first(s.shares.with(shareReverting, &tarnv1.Share{GroupId: group.GetId()}))
	return reverts && s.minVersion >= Version9
}

// Paused reports whether a dataset above a member's is being reverted.
func (s *state) Paused(m *tarnv1.Share) bool {
	for name := m.GetMemberName(); name != "" && s.minVersion >= Version9; {
		name = name[:max(0, strings.LastIndexByte(name, '/'))]
		above := &tarnv1.Share{GroupId: m.GetGroupId(), MemberName: name}
		if _, ok := first(s.shares.from(shareReverting, above, func(o *tarnv1.Share) bool {
			return o.GetGroupId() == m.GetGroupId() && o.GetMemberName() == name
		})); ok {
			return true
		}
	}
	return false
}

// MembersBelow returns the members whose datasets lie below that of a group's share or of a member.
func (s *state) MembersBelow(share *tarnv1.Share) []*tarnv1.Share {
	from := &tarnv1.Share{GroupId: share.GetGroupId()}
	if IsMember(share) {
		from.MemberName = share.GetMemberName() + "/"
	}
	return slices.DeleteFunc(slices.Collect(s.shares.from(shareByGroup, from, func(m *tarnv1.Share) bool {
		return m.GetGroupId() == from.GetGroupId() && strings.HasPrefix(m.GetMemberName(), from.GetMemberName())
	})), s.Leaves)
}

// touchPaused renews the assignments that depend on whether a share of a group is being reverted.
func (tx *txn) touchPaused(share *tarnv1.Share) {
	tx.touchShare(share.GetGroupId())
	for _, m := range tx.s.MembersBelow(share) {
		tx.touchShare(m.GetId())
	}
}

// checkTreeRevert refuses the revert of a group, or of a member with others below it, that cannot be carried out.
func (tx *txn) checkTreeRevert(s *tarnv1.Share, method Method) *Error {
	if method != "RevertShare" {
		return nil
	}
	below := tx.s.MembersBelow(s)
	owner, _ := tx.owner(s)
	switch host, _ := tx.s.Host(owner.GetHostId()); {
	case IsMember(s) && len(below) == 0:
	case tx.s.minVersion < Version9 || host.GetCapabilities()[pastCapability] != "true":
		return refuseFor(cause.NeedsUpgrade, "id", "share %q has members of its group below it; upgrade tarn on its host and on all control-plane nodes to revert it", s.GetName())
	case !isReverting(s) && slices.ContainsFunc(below, isReverting):
		return refuseFor(cause.Busy, "id", "a member below share %q is being reverted; wait until it is available", s.GetName())
	}
	return nil
}

// revertMember takes a member back with its group. A member that had no state at that time stays as it is.
func (tx *txn) revertMember(m *tarnv1.Share, c *raftv1.RevertShare) (err *Error) {
	if snap, ok := tx.s.Snapshot(derivedID(c.GetSnapshotId(), m.GetId())); ok && c.GetGuid() == 0 {
		_, err = tx.revertShare(&raftv1.RevertShare{Id: m.GetId(), SnapshotId: snap.GetId()})
	} else if at, ok := slices.BinarySearchFunc(c.GetMembers(), m.GetId(), func(r *raftv1.RevertShare, id string) int { return strings.Compare(r.GetId(), id) }); ok {
		_, err = tx.revertShare(c.GetMembers()[at])
	}
	return err
}

// cancelRevert gives up a revert that has not begun, with those that wait for it. The owner goes on with its data.
func (tx *txn) cancelRevert(s *tarnv1.Share) {
	all := []*tarnv1.Share{s}
	if s.GetGroupId() != "" {
		all = append(all, tx.s.MembersBelow(s)...)
	}
	for _, old := range slices.DeleteFunc(all, func(o *tarnv1.Share) bool { return !isReverting(o) }) {
		next := changeShare(old)
		tx.nextEpoch(next.GetFencing(), 0)
		next.ResizeStatus, next.AccessRevision, next.Fencing.FsidEpoch = tarnv1.Status_STATUS_AVAILABLE, tx.s.index, next.GetFencing().GetFormerFsidEpoch()
		tx.saveShare(old, next)
	}
}

// cloneMembers gives a new group, whose active replica is root, a clone of each state as a member.
func (tx *txn) cloneMembers(group *tarnv1.Share, root *tarnv1.Replica, origins []*tarnv1.ShareOrigin) *Error {
	host, _ := tx.s.Host(root.GetHostId())
	for _, origin := range origins {
		source, _ := tx.s.Share(origin.GetShareId())
		m := tx.newMember(group, &tarnv1.TreeDataset{Name: source.GetMemberName()})
		m.Origin, m.SizeGib = origin, source.GetSizeGib()
		r := &tarnv1.Replica{Id: derivedID(m.GetId(), root.GetId()), HostId: host.GetId(), Pool: root.GetPool(), Dataset: root.GetDataset() + "/" + m.GetMemberName()}
		if err := tx.checkOrigin(m, r); err != nil {
			err.Message = fmt.Sprintf("member %q: %s", source.GetName(), err.Message)
			return err
		}
		tx.storeNewShare(m, r, host)
		tx.raiseAccess(m)
	}
	tx.cloneLimits(group)
	return nil
}

// cloneLimits gives the members of a clone the limits that their sources set to clients.
func (tx *txn) cloneLimits(clone *tarnv1.Share) {
	if tx.s.minVersion < Version15 {
		return
	}
	for _, m := range tx.s.MembersOf(clone) {
		tx.follow(m, true)
		source, _ := tx.s.Share(m.GetOrigin().GetShareId())
		own := tx.s.OwnSettings(source)
		delete(own.Specs, extraspec.KeepKey)
		own.Keeps = nil
		tx.returnSettings(m.GetId(), own)
	}
}

// GroupLoss returns the loss of a share's running promotion. That of a group is the loss of its worst member.
func (s *state) GroupLoss(share *tarnv1.Share) *tarnv1.LossReport {
	f := share.GetFencing()
	loss := f.GetLoss()
	for _, m := range s.MembersOf(share) {
		if own := m.GetFencing().GetLoss(); InPromotion(m, f.GetOpId()) && own != nil && !NothingLost(own) {
			loss = s.WorseLoss(cmp.Or(loss, &tarnv1.LossReport{EpochFrom: f.GetEpoch(), EpochTo: f.GetEpoch() + 1, KeptGuid: f.GetFinalGuid(), Bound: "exact"}), own, m)
		}
	}
	return loss
}

// WorseLoss returns the loss of a group, once that of the member m is added to it.
func (s *state) WorseLoss(group, own *tarnv1.LossReport, m *tarnv1.Share) *tarnv1.LossReport {
	out := proto.CloneOf(group)
	older := own.GetKeptAge().AsDuration() > group.GetKeptAge().AsDuration()
	earlier := older
	if s.minVersion >= Version14 {
		earlier = own.GetKeptCreatedAt().AsTime().Before(group.GetKeptCreatedAt().AsTime())
	}
	if NothingLost(group) || older {
		out.KeptAge = own.GetKeptAge()
	}
	if NothingLost(group) || earlier {
		out.KeptCreatedAt, out.Member = own.GetKeptCreatedAt(), m.GetName()
	}
	out.AfterCleanStop = own.GetAfterCleanStop() && (group.GetAfterCleanStop() || NothingLost(group))
	out.LastContact, out.LastKnownDirtyBytes = cmp.Or(out.GetLastContact(), own.GetLastContact()), out.GetLastKnownDirtyBytes()+own.GetLastKnownDirtyBytes()
	if own.GetBound() != "exact" {
		out.Bound = own.GetBound()
	}
	if min(group.GetLastKnownDirtyBytes(), own.GetLastKnownDirtyBytes()) < 0 || NothingLost(out) && !NothingLost(own) {
		out.LastKnownDirtyBytes = -1
	}
	return out
}

// Promotable returns the id of the replica whose promotion makes r active: r itself, or its group's beside it.
func (s *state) Promotable(r *tarnv1.Replica) string {
	share, _ := s.Share(r.GetShareId())
	group, _ := s.Share(share.GetGroupId())
	return cmp.Or(s.Beside(group, r), r).GetId()
}
