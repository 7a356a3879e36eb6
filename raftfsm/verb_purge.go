package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxPurges bounds the orders that wait on one host.
const maxPurges = 64

// purgeDivergentCopy orders a host to destroy a divergent copy, and records requester, time and
// reason. The order is deleted when the host has confirmed. A repeated request returns the existing
// order.
func (tx *txn) purgeDivergentCopy(c *raftv1.PurgeDivergentCopy) (*tarnv1.PurgeOrder, *Error) {
	asked := c.GetOrder()
	switch {
	case asked.GetGuid() == 0:
		return nil, refuse(InvalidArgument, "guid", "must be set")
	case asked.GetDataset() == "":
		return nil, refuse(InvalidArgument, "dataset", "must be set")
	case len(asked.GetReason()) > maxDescription:
		return nil, refuse(InvalidArgument, "reason", "has %d bytes, %d are allowed", len(asked.GetReason()), maxDescription)
	}
	host, ok := tx.s.Host(asked.GetHostId())
	if !ok {
		return nil, missing("host_id", "host", asked.GetHostId())
	}
	if old, stands := orderFor(host, asked.GetGuid()); stands {
		return old, nil
	}
	if r, _ := tx.s.Replica(asked.GetReplicaId()); r.GetHostId() == host.GetId() && !hasCopy(r, asked.GetGuid()) {
		return nil, refuse(NotFound, "guid", "replica %s has no divergent copy of GUID %d; list them again", r.GetId(), asked.GetGuid())
	}
	if len(host.GetPurges()) >= maxPurges {
		return nil, refuseFor(cause.Busy, "guid", "%d purges wait on host %s already; let it do them first", maxPurges, host.GetName())
	}
	order := &tarnv1.PurgeOrder{
		HostId: host.GetId(), Guid: asked.GetGuid(), Dataset: asked.GetDataset(), ShareId: asked.GetShareId(),
		ReplicaId: asked.GetReplicaId(), RequestedBy: tx.actor, RequestedAt: tx.now, Reason: asked.GetReason(),
	}
	if tx.s.minVersion >= Version7 {
		order.Epoch = asked.GetEpoch()
	}
	next := proto.CloneOf(host)
	next.Purges = append(next.Purges, order)
	tx.saveHost(host, next)
	tx.touchHost(host.GetId(), "")
	return order, nil
}

func orderFor(h *tarnv1.Host, guid uint64) (*tarnv1.PurgeOrder, bool) {
	for _, o := range h.GetPurges() {
		if o.GetGuid() == guid {
			return o, true
		}
	}
	return nil, false
}

func hasCopy(r *tarnv1.Replica, guid uint64) bool {
	return slices.ContainsFunc(r.GetDivergentCopies(), func(d *tarnv1.DivergentCopy) bool { return d.GetGuid() == guid })
}

// endPurge deletes a purge order after the host has confirmed it, and removes the divergent copy from
// its replica's record.
func (tx *txn) endPurge(t *raftv1.PurgeTransition) bool {
	host, _ := tx.s.Host(t.GetHostId())
	order, stands := orderFor(host, t.GetGuid())
	if !stands {
		return false
	}
	next := proto.CloneOf(host)
	next.Purges = slices.DeleteFunc(next.Purges, func(o *tarnv1.PurgeOrder) bool { return o.GetGuid() == t.GetGuid() })
	if len(next.Purges) == 0 {
		next.Purges = nil
	}
	tx.saveHost(host, next)
	tx.touchHost(host.GetId(), "")
	tx.forgetPurgedLoss(order)
	if r, _ := tx.s.Replica(order.GetReplicaId()); r.GetHostId() == host.GetId() && hasCopy(r, t.GetGuid()) {
		left := tx.changeReplica(r)
		left.DivergentCopies = slices.DeleteFunc(left.DivergentCopies, func(d *tarnv1.DivergentCopy) bool { return d.GetGuid() == t.GetGuid() })
		tx.putReplica(left)
	}
	return true
}
