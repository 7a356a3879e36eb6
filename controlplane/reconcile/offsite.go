package reconcile

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// atHome returns the replicas that are neither off-site nor local copies.
func (s *shareFacts) atHome() []*tarnv1.Replica {
	if !slices.ContainsFunc(s.replicas, raftfsm.MayBeAway) {
		return s.replicas
	}
	return slices.DeleteFunc(slices.Clone(s.replicas), raftfsm.MayBeAway)
}

// offsiteInSync reports whether an off-site replica is within its RPO, wherever its host is. It records in t when
// the replica was last in step, so that its lag outlasts the leader and the host's absence.
func (r *round) offsiteInSync(s *shareFacts, rep *tarnv1.Replica, report *tarnv1.ReplicaReport, t *raftv1.ReplicaTransition) bool {
	rpo, synced := assignment.ReplicaRPO(s.Share, rep), rep.GetOffsite().GetSyncedAt().AsTime()
	if lag, known := r.obs.Lag(s.heard(rep.GetId())); known {
		at := r.now.Add(-lag)
		if at.Sub(synced).Abs() > min(max(rpo/16, 10*time.Second), time.Hour) {
			t.SyncedAt = timestamppb.New(at)
		}
		synced = at
	}
	if rep.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC {
		rpo += syncHysteresis(rpo)
	} else if report.GetResyncGeneration() < rep.GetResyncGeneration() {
		return false
	}
	return r.now.Sub(synced) <= rpo
}

// endRecovery lets a share or group serve once its new owner has all that the off-site replica has.
func (r *round) endRecovery(s *shareFacts) {
	if !raftfsm.Recovering(s.Share) {
		return
	}
	whole := s.Share
	if raftfsm.IsMember(whole) {
		whole, _ = r.view.Share(s.GetGroupId())
	}
	if r.recovered[whole.GetId()] {
		return
	}
	r.recovered[whole.GetId()] = true
	c := &raftv1.EndRecovery{ShareId: whole.GetId(), Epoch: whole.GetFencing().GetEpoch(), Heads: map[string]uint64{}}
	for _, m := range append(r.view.MembersOf(whole), whole) {
		facts := r.facts(m)
		if c.Heads[m.GetId()] = cmp.Or(facts.recoveredHead(), r.headAfterDiscardedRecovery(facts)); c.GetHeads()[m.GetId()] == 0 {
			return
		}
	}
	r.propose(&raftv1.Command{Verb: &raftv1.Command_EndRecovery{EndRecovery: c}})
}

// recoveredHead returns the newest snapshot of a share that is being recovered if its owner has that, or else 0. It is
// also 0 while the owner's mount would let accounts in.
func (s *shareFacts) recoveredHead() uint64 {
	owner, source := s.report(s.owner()), s.report(s.fencing.GetRecoveringFrom())
	if owner.GetLackedBarrier() != "" {
		return 0
	}
	for _, said := range []*tarnv1.ReplicaReport{owner, source} {
		if !said.GetReady() || said.GetObservedEpoch() != s.fencing.GetEpoch() || said.GetHeadGuid() != source.GetHeadGuid() {
			return 0
		}
	}
	return owner.GetHeadGuid()
}

// headAfterDiscardedRecovery returns the owner's newest snapshot if a discarded log has ended the recovery, or else 0. The
// owner then has a later epoch, and refuses to follow the source again.
func (r *round) headAfterDiscardedRecovery(s *shareFacts) uint64 {
	said, ok := reportedEpoch(s.replica(s.owner()), s.report(s.owner()))
	if !ok || said.epoch <= s.fencing.GetEpoch() || r.view.Index() >= raftfsm.RestoredGap {
		return 0
	}
	return said.report.GetHeadGuid()
}

// removedSnapshots returns the deletions that a replica has caught up with.
func removedSnapshots(rep *tarnv1.Replica, report *tarnv1.ReplicaReport) (ids []string) {
	for _, deleted := range raftfsm.DeletionsToCatchUp(rep) {
		if slices.ContainsFunc(report.GetSnapshots(), func(s *tarnv1.SnapshotReport) bool { return s.GetRemoved() && s.GetSnapshotId() == deleted.GetId() }) {
			ids = append(ids, deleted.GetId())
		}
	}
	return ids
}

// OrphanToTakeUp returns the replica id of the orphan that a new copy of a share goes on from, or "". unknown are the
// orphans of the copy's off-site host.
func OrphanToTakeUp(v *raftfsm.View, unknown []*tarnv1.UnknownReplica, share *tarnv1.Share, pool string) string {
	var best *tarnv1.UnknownReplica
	for _, u := range unknown {
		fits := u.GetShareId() == share.GetId() && u.GetPool() == pool && u.GetEpoch() <= share.GetFencing().GetEpoch() && !u.GetPrimary()
		if fits && v.IsFreeID(u.GetReplicaId()) && (best == nil || u.GetEpoch() > best.GetEpoch() || u.GetEpoch() == best.GetEpoch() && u.GetUsedBytes() > best.GetUsedBytes()) {
			best = u
		}
	}
	return best.GetReplicaId()
}

// offsiteCopy returns the request for a member's copy on an off-site host.
func (t *copyTree) offsiteCopy(m *tarnv1.Share) *raftv1.MemberCopy {
	c := &raftv1.MemberCopy{ShareId: m.GetId(), BesideReplicaId: t.root.GetId()}
	if seen := t.obs.Hosts[t.root.GetHostId()]; seen != nil {
		c.ReplicaId = OrphanToTakeUp(t.view, seen.Unknown, m, t.root.GetPool())
	}
	return c
}
