package api

import (
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// observation returns the last report about a replica, or nil on a follower. It sets WaitingFor if a
// silent host keeps a copy from getting in sync, the active replica from serving, or any replica from
// being deleted.
func (c *core) observation(v *raftfsm.View, who gate.Caller, r *tarnv1.Replica, now time.Time) *tarnv1.ReplicaObservation {
	if c.checkLeading() != nil {
		return nil // hosts report to the leader
	}
	share, _ := v.Share(r.GetShareId())
	owner := share.GetFencing().GetOwnerReplicaId()
	o := c.Soft.Of(share, r, now)
	if o != nil {
		if o.HostSilent = c.Soft.Silent(r.GetHostId(), now); o.GetHostSilent() {
			o.Transfer = nil // it is not known to go on
		}
	}
	deleting := r.GetStatus() == tarnv1.Status_STATUS_DELETING || r.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING
	if r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC && r.GetId() != owner && !deleting {
		return o
	}
	type part struct{ host, what string }
	needed := []part{{r.GetHostId(), "this replica"}}
	if raftfsm.Mirrored(share) {
		owner = ""
	}
	for _, id := range raftfsm.Bricks(share) { // nothing heals while a brick is missing
		if other, _ := v.Replica(id); r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			needed = append(needed, part{other.GetHostId(), "another replica of the share"})
		}
	}
	if r.GetId() == owner {
		needed[0].what = "the active replica"
	}
	if source, ok := v.Replica(owner); ok && !deleting {
		needed = append(needed, part{source.GetHostId(), "the active replica"})
	}
	for _, on := range needed {
		if on.host == "" || !c.Soft.Silent(on.host, now) {
			continue
		}
		if o == nil {
			o = &tarnv1.ReplicaObservation{LagBytes: -1}
		}
		name := "the host"
		if h, ok := v.Host(on.host); ok && who.IsOperator() {
			name = h.GetName()
		}
		o.WaitingFor = name + ", which has " + on.what + " and is not heard of"
		return o
	}
	return o
}

// withLagReason returns a replica's observation with the reason for which it is behind. Only the leader knows one.
func (c *core) withLagReason(v *raftfsm.View, r *tarnv1.Replica, o *tarnv1.ReplicaObservation, now time.Time) *tarnv1.ReplicaObservation {
	if o != nil {
		share, _ := v.Share(r.GetShareId())
		o.LagReason, _ = problem.Copy{View: v, Soft: c.Soft, Now: now, Share: share, Replica: r, Seen: o}.Behind()
	}
	return o
}
