package raftfsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The state may be of an old backup, or may have forgotten a deleted share. So a recovery first makes the records agree
// with the copies that their host has described.

// addFound does that for BeginRecovery.found, and returns those by share.
func (tx *txn) addFound(c *raftv1.BeginRecovery) (map[string]*raftv1.FoundCopy, *Error) {
	byShare := map[string]*raftv1.FoundCopy{}
	for _, f := range c.GetFound() {
		byShare[f.GetShare().GetId()] = f
	}
	if len(byShare) == 0 {
		return nil, nil
	}
	rootID := c.GetFound()[0].GetShare().GetId()
	root, _ := tx.s.Share(rootID)
	if root.GetFencing().GetEpoch() != c.GetExpectedEpoch() {
		return nil, refuse(Aborted, "expected_epoch", "the share has changed since the plan was made; repeat the command")
	}
	return byShare, tx.reshape(root, func() *Error { return tx.followCopies(c, rootID, byShare) })
}

func (tx *txn) followCopies(c *raftv1.BeginRecovery, rootID string, byShare map[string]*raftv1.FoundCopy) *Error {
	for _, m := range slices.Collect(tx.s.AllMembers(rootID)) {
		if owner, _ := tx.owner(m); IsMember(m) && byShare[m.GetId()] == nil {
			tx.removeReplica(owner) // its copy, if there is one, becomes an orphan
		}
	}
	found := slices.Clone(c.GetFound())
	if tx.s.minVersion >= Version15 { // a member inherits from the one above it
		slices.SortStableFunc(found[1:], func(a, b *raftv1.FoundCopy) int {
			return cmp.Compare(a.GetShare().GetMemberName(), b.GetShare().GetMemberName())
		})
	}
	for _, f := range found {
		s, err := tx.foundShare(f, rootID, c)
		if err == nil {
			err = tx.foundSource(s, f.GetSource())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// foundShare returns the share of a copy, after it has added or corrected its record.
func (tx *txn) foundShare(f *raftv1.FoundCopy, rootID string, c *raftv1.BeginRecovery) (*tarnv1.Share, *Error) {
	said := proto.CloneOf(f.GetShare())
	root, _ := tx.s.Share(rootID)
	s, known := tx.s.Share(said.GetId())
	switch isRoot := said.GetId() == rootID; {
	case said.GetId() == "" || !isRoot && (root.GetTree() == nil || said.GetMemberName() == ""):
		return nil, refuse(InvalidArgument, "found", "must have a share, and after it only members of its group")
	case known && (Mirrored(s) || IsMember(s) == isRoot || !isRoot && s.GetGroupId() != rootID):
		return nil, refuseFor(cause.Conflict, "found", "the copy does not fit share %s", s.GetId())
	case known:
		return tx.repeatLimits(tx.followCopy(s, said, root), f), nil
	case isRoot:
		if err := cmp.Or(tx.checkNames(said.GetName(), ""), tx.inheritType(said)); err != nil {
			return nil, err
		}
	default:
		member := tx.newMember(root, &tarnv1.TreeDataset{Name: said.GetMemberName(), Path: said.GetPath(), Encrypted: isEncrypted(said)})
		tx.recoverPolicy(member, said)
		if tx.s.minVersion >= Version15 {
			member.RecoveredSettings = said.GetRecoveredSettings()
		}
		member.Id, member.SizeGib, said = said.GetId(), said.GetSizeGib(), member
	}
	host, _, err := tx.placement(&tarnv1.Replica{HostId: c.GetHostId(), Pool: c.GetPool()})
	if err != nil {
		return nil, err
	}
	// This replica stands for the lost owner, and leaves the state in the same command.
	tx.storeNewShare(said, &tarnv1.Replica{Id: derivedID(said.GetId(), "lost", tx.s.index), Pool: c.GetPool()}, host)
	if IsMember(said) {
		tx.returnSettings(said.GetId(), f.GetSettings())
	} else {
		tx.returnLimits(said, f.GetSettings())
	}
	s, _ = tx.s.Share(said.GetId())
	return s, nil
}

// followCopy gives a known share the place that its copy's label has, and withdraws its soft deletion.
func (tx *txn) followCopy(s, said, group *tarnv1.Share) *tarnv1.Share {
	next := changeShare(s)
	next.IsSoftDeleted, next.ScheduledToBeDeletedAt = false, nil
	if next.GetPath() != "" {
		next.Path = cmp.Or(said.GetPath(), next.GetPath())
	}
	if IsMember(s) {
		tx.renameMember(next, group, said.GetMemberName())
	}
	if next.GetTree() != nil && said.GetTree() != nil {
		next.Tree = proto.CloneOf(next.GetTree())
		next.Tree.Containers = said.GetTree().GetContainers()
	}
	return tx.saveShare(s, next)
}

// repeatLimits takes from a restored share the rights that its copy knows to have ended.
func (tx *txn) repeatLimits(s *tarnv1.Share, f *raftv1.FoundCopy) *tarnv1.Share {
	later := f.GetSettings()
	if host, _ := tx.s.Host(f.GetSource().GetHostId()); host.GetOffsite() {
		later = tx.s.withClients(s, later)
	}
	tx.withdraw(s, later)
	s, _ = tx.s.Share(s.GetId())
	return s
}

// foundSource makes the replica that has a copy a complete one of the share. It replaces any other on that pool.
func (tx *txn) foundSource(s *tarnv1.Share, said *tarnv1.Replica) *Error {
	host, _ := tx.s.Host(said.GetHostId())
	old, known := tx.s.Replica(said.GetId())
	beside := tx.s.Beside(s, said)
	_, hasPool := poolOf(host, said.GetPool())
	if said.GetId() == "" || !hasPool || !host.GetOffsite() && !Lends(said) || known && old != beside || beside != nil && !MayBeAway(beside) {
		return refuseFor(cause.Conflict, "found", "replica %q does not fit share %s, or is not on that pool", said.GetId(), s.GetId())
	}
	if beside != nil && !known {
		tx.removeReplica(beside)
	}
	r := tx.newReplica(&tarnv1.Replica{Id: said.GetId(), Pool: said.GetPool()}, s, host)
	r.Dataset, r.Container, r.ReplicaState = "", "", tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	r.Offsite = offsiteSettings(tx.settingsOfGroup(s, said), !host.GetOffsite())
	r.Offsite.LentWithoutHistory = said.GetOffsite().GetLentWithoutHistory()
	if r.Offsite.LentGuid, r.Offsite.LentUntil = said.GetOffsite().GetLentGuid(), said.GetOffsite().GetLentUntil(); known {
		r = tx.changeReplica(old)
	}
	r.Status, r.LaunchedAt, r.Keep = tarnv1.Status_STATUS_AVAILABLE, cmp.Or(r.GetLaunchedAt(), tx.now), cmp.Or(said.GetKeep(), r.GetKeep())
	r.Offsite.DeletedSnapshots = nil
	tx.notePool(r, host)
	tx.putReplica(r)
	return nil
}

// settingsOfGroup returns the RPO, hours and rate limit of the group's copy beside a member's, or nil.
func (tx *txn) settingsOfGroup(member *tarnv1.Share, r *tarnv1.Replica) *tarnv1.Offsite {
	group, ok := tx.s.Share(member.GetGroupId())
	if !ok || !IsMember(member) || tx.s.minVersion < Version13 {
		return nil
	}
	return tx.s.Beside(group, r).GetOffsite()
}

// withdrawOrders ends the orders to destroy data on an off-site host. They may be an intruder's.
func (tx *txn) withdrawOrders(hostID string) {
	host, _ := tx.s.Host(hostID)
	if !host.GetOffsite() {
		return
	}
	for _, o := range slices.Collect(tx.s.RemovalsOn(hostID)) {
		tx.dropRemoval(o)
	}
	next := proto.CloneOf(host)
	next.Purges = nil
	tx.saveHost(host, next)
	tx.touchHost(hostID, "")
}
