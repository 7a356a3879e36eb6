package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A state restored from a backup may be older than the hosts' data: a share may have been promoted
// after the backup, so that the recorded owner is outdated. Writes are therefore blocked until every
// known replica has reported the epoch of its data; see docs/internals/design/0002-control-plane.md.

// Unsettled reports whether writes to the share are blocked after a restore: a replica has a newer
// epoch or has not reported yet, an unknown replica awaits a decision, or the owner is being recovered.
func Unsettled(s *tarnv1.Share) bool {
	f := s.GetFencing()
	return f.GetNewerEpoch() != 0 || len(f.GetUnheardReplicaIds()) > 0 || len(Undecided(s)) > 0 || Recovering(s)
}

func settle(f *tarnv1.Fencing) {
	f.UnheardReplicaIds, f.NewerEpoch, f.NewerReplicaId = nil, 0, ""
}

// unsettle marks every replica of every share as not having reported its epoch.
func (s *state) unsettle() {
	own := &token{}
	for _, share := range slices.Collect(s.shares.all()) {
		if share.GetFencing() == nil {
			continue
		}
		next := proto.CloneOf(share)
		if len(share.GetFencing().GetUnheardReplicaIds()) == 0 || share.GetFencing().RestoredAccessRevision == nil {
			next.Fencing.RestoredAccessRevision = new(share.GetAccessRevision())
		}
		next.Fencing.UnheardReplicaIds = nil
		next.ScheduledToBeDeletedAt = nil // the share may have been undeleted after the backup
		for _, r := range s.ReplicasOfShare(share.GetId()) {
			if !MayBeAway(r) {
				next.Fencing.UnheardReplicaIds = append(next.Fencing.UnheardReplicaIds, r.GetId())
			}
		}
		mutable(own, &s.shares).put(next)
	}
}

// recordFoundEpochs stores the epochs that hosts reported after a restore. If all replicas have
// reported and the recorded owner has the newest epoch, it continues under the next epoch: the
// promotions missing from the state ended at that replica.
func (tx *txn) recordFoundEpochs(t *raftv1.ShareTransition) bool {
	s, ok := tx.s.Share(t.GetId())
	found := t.GetFound()
	f := s.GetFencing()
	if !ok || tx.s.index < RestoredGap || f.GetEpoch() != found.GetExpectedEpoch() {
		return false // a state that was never restored knows all epochs
	}
	tx.withdraw(s, found.GetLaterSettings())
	s, _ = tx.s.Share(s.GetId())
	next := changeShare(s)
	f = next.GetFencing()
	f.UnheardReplicaIds = slices.DeleteFunc(f.GetUnheardReplicaIds(), func(id string) bool {
		return slices.Contains(found.GetHeardReplicaIds(), id)
	})
	known := f.GetEpoch()
	if isFencing(s) {
		known++ // a running promotion may have used the next epoch
	}
	if newer := found.GetNewerEpoch(); newer > known && newer >= f.GetNewerEpoch() {
		f.NewerEpoch, f.NewerReplicaId = newer, found.GetNewerReplicaId()
	}
	tx.recordUnknown(next, found.GetUnknown(), known)
	if f.GetNewerEpoch() != 0 && f.GetNewerReplicaId() == f.GetOwnerReplicaId() && len(f.GetUnheardReplicaIds()) == 0 && len(Undecided(next)) == 0 && !isFencing(s) {
		f.Epoch = f.GetNewerEpoch()
		settle(f)
		f.Preparing = nil
		tx.nextEpoch(f, found.GetHeadGuid())
		f.UnknownReplicas = nil
	}
	tx.resumeIfSettled(next)
	tx.saveShare(s, next)
	return true
}

// forgetUnheard stops an unsettled share from waiting for a deleted replica. Deleting the replica with
// the newest epoch discards that epoch; if another replica has it too, the leader finds it again.
func (tx *txn) forgetUnheard(shareID, replicaID string) {
	s, ok := tx.s.Share(shareID)
	if !ok || !Unsettled(s) {
		return
	}
	next := changeShare(s)
	f := next.GetFencing()
	f.UnheardReplicaIds = slices.DeleteFunc(f.GetUnheardReplicaIds(), func(id string) bool { return id == replicaID })
	if f.GetNewerReplicaId() == replicaID {
		f.NewerEpoch, f.NewerReplicaId = 0, ""
	}
	tx.resumeIfSettled(next)
	tx.saveShare(s, next)
}
