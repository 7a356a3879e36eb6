package raftfsm

import (
	"iter"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A replica that is deleted by force is gone from the state at once, and its host may be
// silent for days. The order to destroy its data stands by itself until the host has
// confirmed. So does the order to destroy data of a replica that is none any more.

// maxRemovals bounds the orders of a cluster. What is deleted by force beyond them leaves
// its data, as an orphan that somebody has to purge.
const maxRemovals = 100_000

// Removal returns the order to destroy the data of a replica that is not in the state.
func (s *state) Removal(replicaID string) (*tarnv1.PurgeOrder, bool) {
	return s.removals.get(&tarnv1.PurgeOrder{ReplicaId: replicaID})
}

// RemovalsOn yields those of one host.
func (s *state) RemovalsOn(hostID string) iter.Seq[*tarnv1.PurgeOrder] {
	return s.removals.with(removalByHost, &tarnv1.PurgeOrder{HostId: hostID})
}

// Removals yields all such orders.
func (v *View) Removals() iter.Seq[*tarnv1.PurgeOrder] { return v.removals.all() }

func (tx *txn) putRemoval(o *tarnv1.PurgeOrder) {
	mutable(tx.own, &tx.s.removals).put(o)
	tx.touchHost(o.GetHostId(), o.GetShareId())
}

func (tx *txn) dropRemoval(o *tarnv1.PurgeOrder) {
	mutable(tx.own, &tx.s.removals).remove(o)
	tx.touchHost(o.GetHostId(), o.GetShareId())
}

// orderRemoval has the host of a replica that is deleted by force destroy its data, unless
// they are not known to be of no use: those of a dataset that is being taken over or given
// back are somebody else's, and after a restore nobody knows whose are the newest.
func (tx *txn) orderRemoval(r *tarnv1.Replica) {
	s, ok := tx.s.Share(r.GetShareId())
	if !ok || tx.s.minVersion < Version7 || Managing(r.GetStatus()) || Unmanaging(r.GetStatus()) || Unsettled(s) ||
		tx.s.removals.len() >= maxRemovals {
		return
	}
	tx.putRemoval(&tarnv1.PurgeOrder{
		HostId: r.GetHostId(), Pool: r.GetPool(), ShareId: r.GetShareId(), ReplicaId: r.GetId(), Epoch: s.GetFencing().GetEpoch(),
		RequestedBy: tx.actor, RequestedAt: tx.now, Reason: "deleted by force", KeepUnsent: true,
	})
}

// purgeUnknown records that a host may destroy the data of a replica that is none any more.
// Asking again answers the order that stands.
func (tx *txn) purgeUnknown(c *raftv1.PurgeUnknownReplica) (*tarnv1.PurgeOrder, *Error) {
	asked := c.GetOrder()
	switch {
	case asked.GetReplicaId() == "":
		return nil, refuse(InvalidArgument, "replica_id", "must be set")
	case asked.GetShareId() == "" || asked.GetPool() == "":
		return nil, refuse(InvalidArgument, "replica_id", "its share and pool must be named")
	case len(asked.GetReason()) > maxDescription:
		return nil, refuse(InvalidArgument, "reason", "has %d bytes, %d are allowed", len(asked.GetReason()), maxDescription)
	}
	host, ok := tx.s.Host(asked.GetHostId())
	if !ok {
		return nil, missing("host_id", "host", asked.GetHostId())
	}
	if r, exists := tx.s.Replica(asked.GetReplicaId()); exists {
		return nil, refuse(FailedPrecondition, "replica_id", "replica %s is one of share %s; delete it instead", r.GetId(), r.GetShareId())
	}
	if s, exists := tx.s.Share(asked.GetShareId()); exists && undecidedAbout(s, asked.GetReplicaId()) {
		return nil, refuse(FailedPrecondition, "replica_id", "the share waits for a decision about it: adopt or dismiss it first")
	}
	old, stands := tx.s.Removal(asked.GetReplicaId())
	switch {
	case stands && old.GetHostId() != host.GetId():
		return nil, refuse(FailedPrecondition, "host_id", "its data on host %s are being destroyed; wait until that is done", old.GetHostId())
	case stands && !old.GetKeepUnsent():
		return old, nil
	case !stands && tx.s.removals.len() >= maxRemovals:
		return nil, refuse(FailedPrecondition, "replica_id", "%d such orders stand already; let the hosts do them first", maxRemovals)
	}
	order := &tarnv1.PurgeOrder{
		HostId: host.GetId(), Pool: asked.GetPool(), ShareId: asked.GetShareId(), ReplicaId: asked.GetReplicaId(), Epoch: asked.GetEpoch(),
		RequestedBy: tx.actor, RequestedAt: tx.now, Reason: asked.GetReason(),
	}
	tx.putRemoval(order)
	return order, nil
}

// undecidedAbout reports that a restored share waits for a decision about a replica.
func undecidedAbout(s *tarnv1.Share, replicaID string) bool {
	u := unknownOf(s, replicaID)
	return u != nil && u.GetDismissedBy() == ""
}

// checkRemoved keeps a new replica from the id of one whose data are being destroyed.
func (tx *txn) checkRemoved(field, replicaID string) *Error {
	if o, ordered := tx.s.Removal(replicaID); ordered {
		return refuse(FailedPrecondition, field, "host %s is destroying the data of an earlier replica %s; wait until that is done", o.GetHostId(), replicaID)
	}
	return nil
}

// endRemoval takes an order back: nothing is left, or the host keeps the data.
func (tx *txn) endRemoval(t *raftv1.RemovalTransition) bool {
	o, stands := tx.s.Removal(t.GetReplicaId())
	if !stands {
		return false
	}
	tx.dropRemoval(o)
	if s, ok := tx.s.Share(o.GetShareId()); ok && !o.GetKeepUnsent() {
		tx.forgetLosses(s, func(l *tarnv1.Loss) bool { return l.GetReplicaId() == o.GetReplicaId() })
	}
	return true
}
