package api

import (
	"cmp"
	"strings"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// shareWithServing returns the result of redactShare with the field Serving filled in.
func (c *core) shareWithServing(v *raftfsm.View, who gate.Caller, stored *tarnv1.Share) *tarnv1.Share {
	out := redactShare(v, who, stored)
	out.Serving = c.serving(v, who)(stored)
	return out
}

// shareDetail returns the full response about one share. It adds the replicas' histories and the write
// right to shareWithServing.
func (c *core) shareDetail(v *raftfsm.View, who gate.Caller, stored *tarnv1.Share) *tarnv1.Share {
	out := c.shareWithServing(v, who, stored)
	out.Histories = c.histories(v, who, stored)
	if stored.GetFencing() == nil {
		return out
	}
	out.Fencing.Right = c.writeRight(v, who, stored)
	return out
}

// writeRight returns which replica may write to a share, under which epoch and by which proof. Only
// the leader fills in the state of the lease.
func (c *core) writeRight(v *raftfsm.View, who gate.Caller, share *tarnv1.Share) *tarnv1.WriteRight {
	f := share.GetFencing()
	out := &tarnv1.WriteRight{Epoch: f.GetEpoch()}
	owner, ok := v.Replica(f.GetOwnerReplicaId())
	if !ok {
		return out
	}
	host, _ := v.Host(owner.GetHostId())
	out.FenceClass = host.GetFenceClass()
	if seen, ok := c.Soft.Host(host.GetId()); ok && seen.FenceClass != tarnv1.FenceClass_FENCE_CLASS_UNSPECIFIED {
		out.FenceClass = min(out.GetFenceClass(), seen.FenceClass)
	}
	now := time.Now()
	leads := c.checkLeading() == nil
	if leads {
		w := cmp.Or(c.waitingFor(v, who, share, now), awaitedHealing(v, share))
		out.WaitingFor, out.WaitReason = w.Text, w.Reason
	}
	if f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_ACTIVE {
		return out
	}
	out.ReplicaId, out.AvailabilityZone = owner.GetId(), owner.GetAvailabilityZone()
	if who.IsOperator() {
		out.Host = host.GetName()
	}
	if lineage := f.GetLineage(); len(lineage) > 0 {
		out.Since = lineage[len(lineage)-1].GetAt()
	}
	out.Proof = f.GetProof()
	if leads {
		out.State = c.writeState(v, owner, now)
		if out.State == tarnv1.WriteState_WRITE_STATE_EXPIRED &&
			(raftfsm.MayStand(share) || raftfsm.Alone(v.Pledged(share)) || anyPledge(v, c.Soft, share, now, (*tarnv1.PledgeReport).GetRuns)) {
			out.State = tarnv1.WriteState_WRITE_STATE_LEASED
		}
	}
	return out
}

// waitingFor returns the condition that a share's promotion or restore waits for. It returns early for
// a share that does not wait, because the snapshot of the reports is as large as the cluster.
func (c *core) waitingFor(v *raftfsm.View, who gate.Caller, share *tarnv1.Share, now time.Time) reconcile.Wait {
	f := share.GetFencing()
	preparing := f.GetPreparing() != nil && !f.GetPreparing().GetCancelled()
	if f.GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE && !raftfsm.Unsettled(share) && !preparing {
		return reconcile.Wait{}
	}
	return reconcile.WaitingFor(c.Policy, v, c.Soft.Snapshot(now, c.Leases), share, who.IsOperator())
}

// awaitedHealing names the complete replicas of a writable share that are not active.
func awaitedHealing(v *raftfsm.View, share *tarnv1.Share) reconcile.Wait {
	var behind []string
	for _, id := range raftfsm.InSlots(share, raftfsm.SlotComplete) {
		if r, _ := v.Replica(id); r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			behind = append(behind, "replica "+id+" (zone "+r.GetAvailabilityZone()+")")
		}
	}
	if len(behind) == 0 {
		return reconcile.Wait{}
	}
	return reconcile.Wait{Reason: tarnv1.WaitReason_WAIT_REASON_CATCH_UP, Text: strings.Join(behind, " and ") + " to heal"}
}

func (c *core) writeState(v *raftfsm.View, owner *tarnv1.Replica, now time.Time) tarnv1.WriteState {
	switch {
	case c.Leases.Expired(owner.GetHostId(), c.Policy.Wait(v), now):
		return tarnv1.WriteState_WRITE_STATE_EXPIRED
	case c.Soft.Observation(owner.GetId(), now).GetWritable():
		return tarnv1.WriteState_WRITE_STATE_SERVING
	}
	return tarnv1.WriteState_WRITE_STATE_LEASED
}
