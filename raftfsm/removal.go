package raftfsm

import (
	"iter"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A forced deletion removes a replica from the state at once, though its host may be unreachable for
// days. The order to destroy its data is therefore a separate record, which stays until the host
// confirms. Purging an unknown replica creates the same kind of order.

// maxRemovals bounds the removal orders of a cluster. Beyond it, a forced deletion leaves the data as
// an orphan that an operator has to purge.
const maxRemovals = 100_000

// Removal returns the order to destroy the data of a replica that is not in the state.
func (s *state) Removal(replicaID string) (*tarnv1.PurgeOrder, bool) {
	return s.removals.get(&tarnv1.PurgeOrder{ReplicaId: replicaID})
}

// RemovalsOn yields the removal orders of one host.
func (s *state) RemovalsOn(hostID string) iter.Seq[*tarnv1.PurgeOrder] {
	return s.removals.with(removalByHost, &tarnv1.PurgeOrder{HostId: hostID})
}

// IsFreeID reports whether a replica's id is used by neither a replica nor a removal order.
func (s *state) IsFreeID(replicaID string) bool {
	_, exists := s.Replica(replicaID)
	_, ordered := s.Removal(replicaID)
	return !exists && !ordered
}

// Removals yields all removal orders.
func (v *View) Removals() iter.Seq[*tarnv1.PurgeOrder] { return v.removals.all() }

func (tx *txn) putRemoval(o *tarnv1.PurgeOrder) {
	mutable(tx.own, &tx.s.removals).put(o)
	tx.touchHost(o.GetHostId(), o.GetShareId())
}

func (tx *txn) dropRemoval(o *tarnv1.PurgeOrder) {
	mutable(tx.own, &tx.s.removals).remove(o)
	tx.touchHost(o.GetHostId(), o.GetShareId())
}

// orderRemoval orders the host of a force-deleted replica to destroy its data. It does not if the data
// may still be needed: a dataset that is being adopted or unmanaged does not belong to tarn, and in an
// unsettled share any replica may have the newest data.
func (tx *txn) orderRemoval(r *tarnv1.Replica) {
	if s, ok := tx.s.Share(r.GetShareId()); ok && tx.mayOrder(s, r) && !Unmanaging(r.GetStatus()) {
		tx.putRemoval(tx.newRemoval(s, r))
	}
}

// orderReturn orders the host of a force-deleted owner to give its dataset back.
func (tx *txn) orderReturn(s *tarnv1.Share, owner *tarnv1.Replica) {
	if tx.mayOrder(s, owner) {
		order := tx.newRemoval(s, owner)
		order.GiveBack = true
		tx.putRemoval(order)
	}
}

// mayOrder reports whether a force-deleted replica may get an order. Otherwise its dataset becomes an orphan.
func (tx *txn) mayOrder(s *tarnv1.Share, r *tarnv1.Replica) bool {
	hasRoom := tx.s.minVersion >= Version7 && tx.s.removals.len() < maxRemovals
	return hasRoom && !Managing(r.GetStatus()) && !Unsettled(s)
}

func (tx *txn) newRemoval(s *tarnv1.Share, r *tarnv1.Replica) *tarnv1.PurgeOrder {
	order := &tarnv1.PurgeOrder{
		HostId: r.GetHostId(), Pool: r.GetPool(), ShareId: r.GetShareId(), ReplicaId: r.GetId(), Epoch: s.GetFencing().GetEpoch(),
		RequestedBy: tx.actor, RequestedAt: tx.now, Reason: "deleted by force", KeepUnsent: true, Dataset: r.GetDataset(), Source: IsSource(s, r),
	}
	if s.GetFencing().GetOwnerReplicaId() == r.GetId() {
		tx.reserveAddresses(order, s)
	}
	return order
}

// reserveAddresses adds to the order for a share's owner the addresses at which its host can answer without the leader.
func (tx *txn) reserveAddresses(o *tarnv1.PurgeOrder, s *tarnv1.Share) {
	pledges := s.GetFencing().GetPledging() != nil
	switch {
	case tx.s.minVersion >= Version13 && (pledges || MayStand(s)):
		o.ServiceAddress, o.FormerAddresses, o.ShareNetworkId = s.GetServiceAddress().GetAddress(), s.GetFormerAddresses(), s.GetShareNetworkId()
	case pledges && s.GetShareNetworkId() == "":
		o.ServiceAddress = s.GetServiceAddress().GetAddress()
	}
}

// reservedBy returns the addresses that an order keeps reserved.
func reservedBy(o *tarnv1.PurgeOrder) []string {
	if o.GetServiceAddress() == "" {
		return o.GetFormerAddresses()
	}
	return append([]string{o.GetServiceAddress()}, o.GetFormerAddresses()...)
}

// checkNoAddressOn refuses to forget a host whose orders keep an address reserved.
func (tx *txn) checkNoAddressOn(h *tarnv1.Host) *Error {
	for o := range tx.s.RemovalsOn(h.GetId()) {
		if addresses := reservedBy(o); len(addresses) > 0 && tx.s.minVersion >= Version13 {
			return refuseFor(cause.NeedsConsent, "id",
				"host %s may still answer at %s, the address of a share that was deleted by force; let it reach the cluster, or attest that it is off",
				h.GetName(), addresses[0])
		}
	}
	return nil
}

// purgeUnknown orders a host to destroy the data of a replica that is not in the state. A repeated
// request returns the existing order.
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
		return nil, refuseFor(cause.InUse, "replica_id", "replica %s is one of share %s; delete it instead", r.GetId(), r.GetShareId())
	}
	if s, exists := tx.s.Share(asked.GetShareId()); exists && undecidedAbout(s, asked.GetReplicaId()) {
		return nil, refuseFor(cause.NeedsDecision, "replica_id", "the share waits for a decision about it: adopt or dismiss it first")
	}
	old, stands := tx.s.Removal(asked.GetReplicaId())
	switch {
	case stands && old.GetHostId() != host.GetId():
		return nil, refuseFor(cause.Busy, "host_id", "its data on host %s are being destroyed; wait until that is done", old.GetHostId())
	case stands && !old.GetKeepUnsent():
		return old, nil
	case !stands && tx.s.removals.len() >= maxRemovals:
		return nil, refuseFor(cause.Busy, "replica_id", "%d such orders stand already; let the hosts do them first", maxRemovals)
	}
	order := &tarnv1.PurgeOrder{
		HostId: host.GetId(), Pool: asked.GetPool(), ShareId: asked.GetShareId(), ReplicaId: asked.GetReplicaId(), Epoch: asked.GetEpoch(),
		RequestedBy: tx.actor, RequestedAt: tx.now, Reason: asked.GetReason(), Dataset: asked.GetDataset(),
	}
	if tx.s.minVersion >= Version13 {
		order.ServiceAddress, order.FormerAddresses, order.ShareNetworkId = old.GetServiceAddress(), old.GetFormerAddresses(), old.GetShareNetworkId()
	}
	tx.putRemoval(order)
	return order, nil
}

// undecidedAbout reports that a restored share waits for a decision about a replica.
func undecidedAbout(s *tarnv1.Share, replicaID string) bool {
	u := unknownOf(s, replicaID)
	return u != nil && u.GetDismissedBy() == ""
}

// checkRemoved refuses a new replica whose id still has a removal order.
func (tx *txn) checkRemoved(field, replicaID string) *Error {
	if o, ordered := tx.s.Removal(replicaID); ordered {
		return refuseFor(cause.Busy, field, "host %s is destroying the data of an earlier replica %s; wait until that is done", o.GetHostId(), replicaID)
	}
	return nil
}

// endRemoval deletes a removal order, after the host has either destroyed the data or decided to keep
// them.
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
