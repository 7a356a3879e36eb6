package api

import (
	"slices"
	"sync"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// serving returns a function that computes whether a share of v is served. On a follower, which has no
// reports, that function returns nil. Use it for one request only.
func (c *core) serving(v *raftfsm.View, who gate.Caller) func(*tarnv1.Share) *tarnv1.Serving {
	if c.checkLeading() != nil {
		return func(*tarnv1.Share) *tarnv1.Serving { return nil }
	}
	return Serving(c.Policy, v, c.Soft, c.Leases, who.IsOperator())
}

// Serving returns a function that computes from the leader's observations whether a share of v is
// served. With detail the reasons name hosts.
func Serving(policy reconcile.Policy, v *raftfsm.View, soft *observe.State, leases *observe.Leases, detail bool) func(*tarnv1.Share) *tarnv1.Serving {
	now, wait := time.Now(), policy.Wait(v)
	// This snapshot is as large as the cluster, and is needed only for shares that no replica may
	// write.
	heard := sync.OnceValue(func() *observe.Snapshot { return soft.Snapshot(now, leases) })
	report := func(r *tarnv1.Replica) *tarnv1.ReplicaReport { return soft.FreshReport(r, now) }
	return servingAll(v, report, func(share *tarnv1.Share) *tarnv1.Serving {
		o := reconcile.Owner{Now: now}
		if r, ok := v.Replica(servingReplica(share, v, soft, now)); ok {
			o.Replica, o.Heard, o.LeaseExpired = r, soft.Contact(r), leases.Expired(r.GetHostId(), wait, now)
			if o.LeaseExpired || o.Heard.Host == nil || now.Sub(o.Heard.Host.At) > o.Heard.TTL {
				o.Pledged = anyPledge(v, soft, share, now, (*tarnv1.PledgeReport).GetOwnerServes)
			}
			if h, known := v.Host(r.GetHostId()); known && detail {
				o.Host = h.GetName()
			}
		}
		if !reconcile.MayBeWritten(share) {
			o.Waits = reconcile.WaitingFor(policy, v, heard(), share, detail)
		}
		return reconcile.Served(share, o)
	})
}

// servingReplica returns the id of the replica that decides whether a share is served: its owner, or,
// for a writable share without a service address, any replica that takes writes.
func servingReplica(share *tarnv1.Share, v *raftfsm.View, soft *observe.State, now time.Time) string {
	for _, id := range raftfsm.InSlots(share, raftfsm.SlotComplete) {
		if r, _ := v.Replica(id); share.GetServiceAddress() == nil && soft.Following(r, "", now).GetWritable() {
			return id
		}
	}
	return share.GetFencing().GetOwnerReplicaId()
}

// anyPledge reports whether the fresh report of one of a share's pledging replicas meets a condition.
func anyPledge(v *raftfsm.View, soft *observe.State, share *tarnv1.Share, now time.Time, meets func(*tarnv1.PledgeReport) bool) bool {
	pledged := v.Pledged(share)
	return pledged.GetFencing().GetPledging() != nil && slices.ContainsFunc(v.ReplicasOfShare(pledged.GetId()), func(r *tarnv1.Replica) bool {
		return meets(soft.FreshReport(r, now).GetPledge())
	})
}
