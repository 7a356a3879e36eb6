package raftfsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A recovery gives a share whose replicas are lost a new owner, and fills that from an off-site replica. Until
// it ends the share is unsettled, and the owner receives like a secondary. A group begins and ends it as one.

// Recovering reports whether the share's owner is being filled from an off-site replica.
func Recovering(s *tarnv1.Share) bool { return s.GetFencing().GetRecoveringFrom() != "" }

// RecoveredFor is how long the states that a recovery has brought back are kept, whatever the policy says.
const RecoveredFor = 30 * 24 * time.Hour

// WasRecovered reports whether a replica was filled by a recovery whose states it still protects.
func WasRecovered(r *tarnv1.Replica, now time.Time) bool {
	return slices.ContainsFunc(r.GetFormerKeeps(), func(f *tarnv1.FormerKeep) bool { return f.GetRecovered() && f.GetUntil().AsTime().After(now) })
}

// Lends reports whether a replica only stands for the copy of another share.
func Lends(r *tarnv1.Replica) bool { return r.GetOffsite().GetLentGuid() != 0 }

func (tx *txn) beginRecovery(c *raftv1.BeginRecovery) (*tarnv1.Replica, *Error) {
	found, err := tx.addFound(c)
	if err != nil {
		return nil, err
	}
	from, _ := tx.s.Replica(c.GetFromReplicaId())
	s, _ := tx.s.Share(from.GetShareId())
	if !IsOffsite(from) && !Lends(from) || !HasData(from) || IsMember(s) {
		return nil, refuseFor(cause.Conflict, "id", "the replica is no complete off-site replica of a share or of a whole group")
	}
	if IsBackup(s) && !Lends(from) {
		return nil, tx.s.CheckMethod("RecoverReplica", "id", s)
	}
	host, _, err := tx.placement(&tarnv1.Replica{HostId: c.GetHostId(), Pool: c.GetPool()})
	if err = cmp.Or(err, checkBackupHost(s, host)); err != nil {
		return nil, err
	}
	if c.GetWholeHistory() {
		tx.withdrawOrders(from.GetHostId())
	}
	all := []*tarnv1.Share{s}
	if s.GetTree() != nil {
		all = append(all, slices.DeleteFunc(slices.Collect(tx.s.AllMembers(s.GetId())), func(m *tarnv1.Share) bool { return !IsMember(m) })...)
	}
	for _, m := range all {
		if source := tx.s.Beside(m, from); HasData(source) {
			err = tx.recoverShare(m, source, host, c, found[m.GetId()])
		} else { // no data of this member are left
			owner, _ := tx.owner(m)
			tx.removeReplica(owner)
		}
		if err != nil {
			return nil, err
		}
	}
	s, _ = tx.s.Share(s.GetId())
	if s.GetTree() != nil && tx.s.minVersion >= Version14 {
		tx.recountSnapshots(s)
	}
	owner, _ := tx.owner(s)
	return owner, nil
}

// recoverShare makes a replica on host h the owner of s, to be filled from source. An owner that is being filled
// there already keeps its data. found may be nil.
func (tx *txn) recoverShare(s *tarnv1.Share, source *tarnv1.Replica, h *tarnv1.Host, c *raftv1.BeginRecovery, found *raftv1.FoundCopy) (err *Error) {
	owner, _ := tx.owner(s)
	if !Recovering(s) || owner.GetHostId() != h.GetId() || owner.GetPool() != c.GetPool() {
		if owner, err = tx.addHeir(s, heirOf(s, owner, source, c, found), h, found != nil); err != nil {
			return err
		}
	} else if s.GetFencing().GetRecoveringFrom() == source.GetId() && c.GetEpochs()[s.GetId()] <= s.GetFencing().GetEpoch() {
		return nil
	}
	s, _ = tx.s.Share(s.GetId())
	next := changeShare(s)
	f := next.GetFencing()
	f.Epoch = max(f.GetEpoch(), f.GetNewerEpoch(), c.GetEpochs()[s.GetId()])
	f.OwnerReplicaId, f.RecoveringFrom, f.Preparing, f.Loss = owner.GetId(), source.GetId(), nil, nil
	f.Proof, f.ProofDetail = tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED, ""
	clearProgress(f)
	settle(f)
	tx.nextEpoch(f, 0)
	if f.UnknownReplicas = nil; c.GetWholeHistory() {
		f.RecoveryGoal = cmp.Or(found.GetGoal(), &tarnv1.RecoveryGoal{})
	}
	tx.saveShare(s, next)
	for _, r := range tx.s.ReplicasOfShare(s.GetId()) {
		if r.GetId() != owner.GetId() && (!MayBeAway(r) || IsLocalCopy(r) && !Lends(r) && c.GetWholeHistory()) {
			tx.removeReplica(r) // a dataset that turns up again is an orphan
		}
	}
	return nil
}

// heirOf describes the replica that takes the place of a lost owner. It has that one's name below its own pool. Below
// Version10 it has the policy of the off-site replica, so that the history comes back, too.
func heirOf(s *tarnv1.Share, lost, source *tarnv1.Replica, c *raftv1.BeginRecovery, found *raftv1.FoundCopy) *tarnv1.Replica {
	heir := &tarnv1.Replica{HostId: c.GetHostId(), Pool: c.GetPool(), Keep: source.GetKeep()}
	if below, named := strings.CutPrefix(lost.GetDataset(), lost.GetPool()+"/"); named {
		heir.Dataset = c.GetPool() + "/" + below
	}
	switch {
	case found != nil && s.GetTree().GetContainer():
		heir.Keep, heir.Container = found.GetKeep(), found.GetDataset()
	case found != nil:
		heir.Keep, heir.Dataset = found.GetKeep(), found.GetDataset()
	case c.GetWholeHistory():
		heir.Keep = lost.GetKeep()
	}
	return heir
}

// addHeir adds the new owner. With renamed, it may take the name of a lost replica of its own group.
func (tx *txn) addHeir(s *tarnv1.Share, asked *tarnv1.Replica, h *tarnv1.Host, renamed bool) (*tarnv1.Replica, *Error) {
	asked.Id = derivedID(s.GetId(), tx.s.index)
	for r := range tx.s.ReplicasOnHost(h.GetId()) {
		if asked.GetDataset() == "" || r.GetDataset() != asked.GetDataset() || r.GetShareId() == s.GetId() {
			continue
		}
		if other, _ := tx.s.Share(r.GetShareId()); !renamed || s.GetGroupId() == "" || other.GetGroupId() != s.GetGroupId() || r.GetRevision() == tx.s.index {
			return nil, refuse(AlreadyExists, "host", "dataset %s of host %s is replica %s already; choose another pool", r.GetDataset(), h.GetName(), r.GetId())
		}
	}
	if err := tx.connectReplica(s, asked, h); err != nil {
		return nil, err
	}
	r := tx.newReplica(asked, s, h)
	r.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	tx.putReplica(r)
	return r, tx.addInstances(s, r.GetId(), tx.derivedInstances(s, r.GetId()))
}

func (tx *txn) endRecovery(c *raftv1.EndRecovery) *Error {
	s, ok := tx.s.Share(c.GetShareId())
	if !ok || !Recovering(s) || s.GetFencing().GetEpoch() != c.GetEpoch() {
		return refuse(Aborted, "epoch", "the recovery has changed or ended")
	}
	for _, m := range append(tx.s.MembersOf(s), s) {
		head := c.GetHeads()[m.GetId()]
		if head == 0 {
			return refuseFor(cause.NotInSync, "heads", "share %q is not filled yet", m.GetName())
		}
		tx.finishRecovery(m, head)
	}
	return nil
}

// finishRecovery starts the first epoch of a recovered share. If its goal is an earlier state than head, a revert follows.
// A backup ends instead, and leaves its dataset with all states.
func (tx *txn) finishRecovery(s *tarnv1.Share, head uint64) {
	goal := s.GetFencing().GetRecoveryGoal()
	source, _ := tx.s.Replica(s.GetFencing().GetRecoveringFrom())
	next := changeShare(s)
	f := next.GetFencing()
	settle(f)
	tx.nextEpoch(f, head)
	f.RecoveringFrom, f.RecoveryGoal, f.FsidEpoch, next.AccessRevision = "", nil, f.GetEpoch(), tx.s.index
	next = tx.saveShare(s, next)
	old, _ := tx.owner(s)
	owner := tx.changeReplica(old)
	owner.Status, owner.LaunchedAt, owner.HeadGuid = tarnv1.Status_STATUS_REPLICATION_CHANGE, tx.now, head
	if goal != nil {
		until := timestamppb.New(tx.now.AsTime().Add(RecoveredFor))
		owner.FormerKeeps = append(owner.FormerKeeps, &tarnv1.FormerKeep{Keep: extraspec.KeepNone, KeptEarlier: true, Recovered: true, Until: until})
	}
	if IsBackup(s) {
		owner.Status, owner.Keep = tarnv1.Status_STATUS_UNMANAGE_STARTING, extraspec.KeepAll
	}
	tx.putReplica(owner)
	for _, i := range slices.Collect(tx.s.instancesOn(owner.GetId())) {
		tx.settleInstance(i)
	}
	if goal.GetGuid() != 0 && goal.GetGuid() != head {
		tx.beginRevert(next, goal.GetGuid(), goal.GetTakenAt())
	}
	if Lends(source) {
		tx.dropReplica(source)
	}
}
