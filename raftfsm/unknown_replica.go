package raftfsm

import (
	"cmp"
	"slices"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// After a restore, the state has no record of a replica that was created and promoted after the
// backup. Its host still reports the dataset. An operator must adopt or dismiss such an unknown
// replica; until then writes to the share are blocked.

// MaxUnknown bounds the unknown replicas of a share, because a hostile host could report any number.
const MaxUnknown = 16

// Undecided returns the unknown replicas of a share that are neither adopted nor dismissed.
func Undecided(s *tarnv1.Share) []*tarnv1.UnknownReplica {
	return slices.DeleteFunc(slices.Clone(s.GetFencing().GetUnknownReplicas()), func(u *tarnv1.UnknownReplica) bool { return u.GetDismissedBy() != "" })
}

func unknownOf(s *tarnv1.Share, replicaID string) *tarnv1.UnknownReplica {
	for _, u := range s.GetFencing().GetUnknownReplicas() {
		if u.GetReplicaId() == replicaID {
			return u
		}
	}
	return nil
}

// recordUnknown adds to next the reported replicas that are not in the state and have an epoch above
// known.
func (tx *txn) recordUnknown(next *tarnv1.Share, found []*tarnv1.UnknownReplica, known uint64) {
	f := next.GetFencing()
	for _, u := range found {
		_, exists := tx.s.Replica(u.GetReplicaId())
		if exists || u.GetReplicaId() == "" || u.GetEpoch() <= known || unknownOf(next, u.GetReplicaId()) != nil || len(f.GetUnknownReplicas()) >= MaxUnknown {
			continue
		}
		f.UnknownReplicas = append(f.UnknownReplicas, &tarnv1.UnknownReplica{
			ReplicaId: u.GetReplicaId(), ShareId: next.GetId(), HostId: u.GetHostId(), Pool: u.GetPool(), Dataset: u.GetDataset(),
			Epoch: u.GetEpoch(), Primary: u.GetPrimary(), UsedBytes: u.GetUsedBytes(), FoundAt: tx.now,
		})
	}
}

// highestEpoch returns the highest epoch of the share and its unknown replicas.
func highestEpoch(f *tarnv1.Fencing) uint64 {
	n := f.GetEpoch()
	for _, u := range f.GetUnknownReplicas() {
		n = max(n, u.GetEpoch())
	}
	return n
}

// dismissUnknown records that the share continues without an unknown replica, and resumes the share if
// nothing else blocks it.
func (tx *txn) dismissUnknown(c *raftv1.DismissUnknownReplica) (*tarnv1.Share, *Error) {
	s, ok := tx.s.Share(c.GetShareId())
	if !ok {
		return nil, missing("share_id", "share", c.GetShareId())
	}
	u := unknownOf(s, c.GetReplicaId())
	switch {
	case u == nil:
		return nil, refuseFor(cause.Conflict, "replica_id", "the share waits for no decision about replica %s", c.GetReplicaId())
	case u.GetDismissedBy() != "":
		return s, nil
	}
	actor := cmp.Or(tx.actor, "somebody")
	next := changeShare(s)
	unknownOf(next, c.GetReplicaId()).DismissedBy = actor
	tx.resumeIfSettled(next)
	return tx.saveShare(s, next), nil
}

// resumeIfSettled lets the owner continue under an epoch above those of the unknown replicas, once all
// of them are dismissed and the share is neither unsettled nor being promoted.
func (tx *txn) resumeIfSettled(next *tarnv1.Share) {
	f := next.GetFencing()
	if len(f.GetUnknownReplicas()) == 0 || Unsettled(next) || isFencing(next) {
		return
	}
	owner, _ := tx.owner(next)
	f.Preparing = nil
	tx.nextEpoch(f, owner.GetHeadGuid())
	f.UnknownReplicas = nil
}

// dropDecidedUnknown removes, at the end of a promotion, the unknown replicas that were dismissed or
// known when it began: the new epoch is above theirs. One that was found later still needs a decision.
func dropDecidedUnknown(f *tarnv1.Fencing) {
	f.UnknownReplicas = slices.DeleteFunc(f.GetUnknownReplicas(), func(u *tarnv1.UnknownReplica) bool {
		return u.GetDismissedBy() != "" || u.GetFoundAt().AsTime().Before(f.GetStartedAt().AsTime())
	})
}

// checkAdoption refuses to adopt an unknown replica anywhere but on the host and pool where its
// dataset is.
func checkAdoption(s *tarnv1.Share, asked *tarnv1.Replica) *Error {
	u := unknownOf(s, asked.GetId())
	if u == nil || u.GetHostId() == asked.GetHostId() && u.GetPool() == asked.GetPool() && asked.GetManagedFrom() == "" {
		return nil
	}
	return refuseFor(cause.Conflict, "id", "replica %s lies on pool %s of another host; adopt it there", asked.GetId(), u.GetPool())
}

// adopt turns r, a new record, into that of the unknown replica with the same id, if there is one. The
// replica is available at once, and the share waits for it to report its epoch like the others.
func (tx *txn) adopt(s *tarnv1.Share, r *tarnv1.Replica) {
	if unknownOf(s, r.GetId()) == nil {
		return
	}
	r.Status, r.LaunchedAt = tarnv1.Status_STATUS_AVAILABLE, tx.now
	next := changeShare(s)
	f := next.GetFencing()
	f.UnknownReplicas = slices.DeleteFunc(f.GetUnknownReplicas(), func(u *tarnv1.UnknownReplica) bool { return u.GetReplicaId() == r.GetId() })
	f.UnheardReplicaIds = append(f.GetUnheardReplicaIds(), r.GetId())
	tx.saveShare(s, next)
}
