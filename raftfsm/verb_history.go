package raftfsm

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The log does not list the states in a share's history. The proposer of a command looks one up on the
// hosts, and identifies it by its GUID.

// Cloned reports whether a share started from a snapshot or a state of another share.
func Cloned(s *tarnv1.Share) bool { return s.GetSnapshotId() != "" || s.GetOrigin() != nil }

func (tx *txn) setReplicaKeep(c *raftv1.SetReplicaKeep) (*tarnv1.Replica, *Error) {
	old, ok := tx.s.Replica(c.GetId())
	if !ok {
		return nil, missing("id", "replica", c.GetId())
	}
	s, _ := tx.s.Share(old.GetShareId())
	if Mirrored(s) {
		return nil, tx.s.CheckMethod("SetReplicaKeep", "keep", s)
	}
	keep, own, err := tx.ownKeep(s, old, c)
	if err != nil {
		return nil, err
	}
	return tx.changeKeep(s, old, &tarnv1.Replica{Keep: keep, OwnKeep: own}, c.GetNow())
}

// changeKeep gives the replica old of s the keep and own_keep of asked.
func (tx *txn) changeKeep(s *tarnv1.Share, old, asked *tarnv1.Replica, now bool) (*tarnv1.Replica, *Error) {
	if err := tx.checkKeptNames("keep", s, old.GetKeep(), asked.GetKeep()); err != nil {
		return nil, err
	}
	next := proto.CloneOf(old)
	next.Keep, next.OwnKeep = asked.GetKeep(), asked.GetOwnKeep()
	tx.replaceKeep(next, extraspec.KeepText(s, old), extraspec.KeepText(s, next), now)
	// A policy of its own also thins other tools' snapshots, even if it has the text of the share's.
	becomesOwn := old.GetKeep() == "" && next.GetKeep() != "" && next.GetKeep() == extraspec.KeepText(s, old)
	if becomesOwn && !now && tx.s.minVersion >= Version15 {
		until := timestamppb.New(tx.now.AsTime().Add(extraspec.KeepGrace))
		next.FormerKeeps = append(next.FormerKeeps, &tarnv1.FormerKeep{Keep: next.GetKeep(), Until: until})
	}
	return tx.saveReplica(old, next), nil
}

// followKeep lets the replicas without a policy of their own follow a change of their share's.
func (tx *txn) followKeep(old, next *tarnv1.Share, now bool) {
	for _, r := range tx.s.ReplicasOfShare(old.GetId()) {
		if changed := proto.CloneOf(r); r.GetKeep() == "" {
			tx.replaceKeep(changed, extraspec.KeepText(old, r), extraspec.KeepText(next, r), now)
			tx.saveReplica(r, changed)
		}
	}
}

// maxFormerKeeps limits a replica's former policies. More are replaced by one that keeps everything.
const maxFormerKeeps = 16

// replaceKeep records in r that its policy changes from old to next. With now, no former policy remains.
func (tx *txn) replaceKeep(r *tarnv1.Replica, old, next string, now bool) {
	if tx.s.minVersion < Version9 || old == next && !now {
		return
	}
	former := &tarnv1.FormerKeep{Keep: old, KeptEarlier: r.GetKeepsEarlier(), Until: timestamppb.New(tx.now.AsTime().Add(extraspec.KeepGrace))}
	running := slices.DeleteFunc(r.FormerKeeps, func(f *tarnv1.FormerKeep) bool { return compareTime(f.GetUntil(), tx.now) <= 0 })
	if r.FormerKeeps, r.KeepsEarlier = nil, false; now {
		return
	}
	for _, f := range running {
		switch {
		case f.GetRecovered():
			r.FormerKeeps = append(r.FormerKeeps, f)
		case f.GetKeep() == next:
			r.KeepsEarlier = f.GetKeptEarlier()
		case len(running) >= maxFormerKeeps:
			former.Keep, former.KeptEarlier = extraspec.KeepAll, former.GetKeptEarlier() || f.GetKeptEarlier()
		default:
			r.FormerKeeps = append(r.FormerKeeps, f)
		}
	}
	r.FormerKeeps = append(r.FormerKeeps, former)
}

// checkOrigin validates a share that is cloned from a state in another share's history. It must be
// placed on a pool that has a replica of the source.
func (tx *txn) checkOrigin(s *tarnv1.Share, r *tarnv1.Replica) *Error {
	if s.GetOrigin() == nil {
		return nil
	}
	source, ok := tx.s.Share(s.GetOrigin().GetShareId())
	if !ok || source.GetProjectId() != s.GetProjectId() {
		return missing("from_share_id", "share", s.GetOrigin().GetShareId())
	}
	samePool := func(o *tarnv1.Replica) bool {
		return o.GetHostId() == r.GetHostId() && o.GetPool() == r.GetPool() && !isLeaving(o.GetStatus()) && !IsSource(source, o)
	}
	switch {
	case s.GetSnapshotId() != "" || s.GetOrigin().GetGuid() == 0:
		return refuse(InvalidArgument, "from_share_id", "a share starts from one snapshot or from one state")
	case !source.GetCreateShareFromSnapshotSupport():
		return refuseFor(cause.Unsupported, "from_share_id", "the share has no create_share_from_snapshot_support; an operator can give it that: "+
			"tarn share set %s --spec snapshot_support=true --spec create_share_from_snapshot_support=true", cmp.Or(source.GetGroupId(), source.GetId()))
	case isReverting(source) || tx.s.Paused(source):
		return refuseFor(cause.Busy, "from_share_id", "share %s is being reverted; wait until it is available", source.GetId())
	case s.GetSizeGib() < source.GetSizeGib():
		return refuse(InvalidArgument, "size_gib", "is %d, must be at least the source's %d", s.GetSizeGib(), source.GetSizeGib())
	case !slices.ContainsFunc(tx.s.ReplicasOfShare(source.GetId()), samePool):
		return refuse(Aborted, "from_share_id", "the replica that has the state is being removed; retry")
	}
	return nil
}

// checkSnapshotSource validates a snapshot that is made from an existing ZFS snapshot: an adopted one,
// or a state in the share's history.
func (tx *txn) checkSnapshotSource(s *tarnv1.Share, asked *tarnv1.Snapshot) *Error {
	if Mirrored(s) && asked.GetManagedFrom() != "" {
		return tx.s.CheckMethod("ManageSnapshot", "share_id", s)
	}
	if !asked.GetFromHistory() {
		return tx.checkManagedSnapshot(s, asked.GetManagedFrom())
	}
	if asked.GetGuid() == 0 || asked.GetManagedFrom() == "" {
		return refuse(InvalidArgument, "at", "names no state")
	}
	for snap := range tx.s.SnapshotsOfShare(s.GetId()) {
		if snap.GetGuid() == asked.GetGuid() {
			return refuse(AlreadyExists, "at", "that state is snapshot %s already", cmp.Or(snap.GetName(), snap.GetId()))
		}
	}
	return nil
}

func (tx *txn) revertToState(s *tarnv1.Share, c *raftv1.RevertShare) (*tarnv1.Share, *Error) {
	if revertsTo(s, c.GetGuid()) {
		return s, nil
	}
	if err := tx.checkRevert(s); err != nil {
		return nil, err
	}
	if s.GetFencing().GetEpoch() != c.GetExpectedEpoch() {
		return nil, refuse(Aborted, "id", "the share was promoted or reverted meanwhile; look at its history again")
	}
	for snap := range tx.s.SnapshotsOfShare(s.GetId()) {
		if err := tx.checkNotCloning("at", snap); err != nil {
			return nil, err
		}
		// Times are whole seconds: a snapshot of the same second may be the later one.
		earlier := snap.GetGuid() != 0 && compareTime(snap.GetTakenAt(), c.GetTakenAt()) < 0
		if !snap.GetDeleting() && !earlier && snap.GetGuid() != c.GetGuid() {
			return nil, refuseFor(cause.HasSnapshots, "at", "snapshot %s is later than that state, and a revert would lose it; delete it first, "+
				"or make a new share of the state: tarn share create NAME --from %s --at %s",
				cmp.Or(snap.GetName(), snap.GetId()), s.GetId(), c.GetTakenAt().AsTime().Format(time.RFC3339))
		}
	}
	return tx.beginRevert(s, c.GetGuid(), c.GetTakenAt()), nil
}
