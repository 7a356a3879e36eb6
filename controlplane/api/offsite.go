package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/recovery"
	"tarn/controlplane/workflow"
	"tarn/internal/cause"
	"tarn/internal/hostpool"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// SetReplicaOffsite implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) SetReplicaOffsite(ctx context.Context, req *tarnv1.SetReplicaOffsiteRequest) (*tarnv1.Replica, error) {
	return s.proposeFor(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_SetReplicaOffsite{
		SetReplicaOffsite: &raftv1.SetReplicaOffsite{Id: req.GetId(), Offsite: req.GetOffsite()},
	}})
}

// RecoverReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) RecoverReplica(ctx context.Context, req *tarnv1.RecoverReplicaRequest) (*tarnv1.Replica, error) {
	who := gate.From(ctx)
	if req.GetDryRun() {
		v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
		if err = cmp.Or(err, s.checkLeading()); err != nil {
			return nil, err
		}
		_, err = s.planRecovery(v, who, req)
		from, _ := v.Replica(req.GetId())
		return s.respond(who, from, err)
	}
	r, err := record[*tarnv1.Replica](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) { return s.planRecovery(v, who, req) }))
	return s.respond(who, r, err)
}

func (s *replicas) planRecovery(v *raftfsm.View, who gate.Caller, req *tarnv1.RecoverReplicaRequest) (*raftv1.Command, error) {
	from, err := who.Replica(v, req.GetId())
	if err != nil {
		return nil, err
	}
	share, _ := v.Share(from.GetShareId())
	if err := checkBackup(v, "RecoverReplica", share); err != nil {
		return nil, err
	}
	if !raftfsm.IsOffsite(from) || !raftfsm.HasData(from) || raftfsm.IsMember(share) {
		return nil, gate.Invalid("id", "is no complete off-site replica of a share or of a whole group")
	}
	host, pool, err := upHost(v, req.GetHost())
	if err = cmp.Or(err, workflow.CheckStorage(host)); err != nil {
		return nil, err
	}
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	c := &raftv1.BeginRecovery{
		FromReplicaId: from.GetId(), HostId: host.GetId(), Pool: cmp.Or(pool, recovery.PoolFor(host, owner.GetPool())), Epochs: map[string]uint64{},
		WholeHistory: true,
	}
	for _, m := range append(v.MembersOf(share), share) {
		if err := s.checkLost(v, m, true); err != nil {
			return nil, err
		}
		if source := v.Beside(m, from); raftfsm.HasData(source) {
			said := s.Soft.FreshReport(source, time.Now())
			if said.GetHeadGuid() == 0 {
				return nil, gate.Refused(cause.NotReported, "", "%s has not reported its data of share %s: start that host and import its pool; `tarn doctor` there says more", from.GetHost(), problem.QuotedName(m))
			}
			c.Epochs[m.GetId()] = min(said.GetObservedEpoch(), recovery.MaxEpoch)
		}
	}
	return &raftv1.Command{Verb: &raftv1.Command_BeginRecovery{BeginRecovery: c}}, nil
}

// upHost returns the host and the pool of HOST or HOST#POOL, if that host is up.
func upHost(v *raftfsm.View, place string) (*tarnv1.Host, string, error) {
	name, pool := hostpool.Cut(place)
	host, err := hostByRef(v, name)
	if err == nil && host.GetState() != tarnv1.HostState_HOST_STATE_UP {
		err = gate.Refused(cause.NotReported, "", "host %s is not up yet: `tarn doctor` there says why", name)
	}
	return host, pool, err
}

// checkLost refuses unless each replica of a share at home lacks its dataset or its pool. With vouched, a host that is
// down counts as lost, too.
func (s *replicas) checkLost(v *raftfsm.View, share *tarnv1.Share, vouched bool) error {
	for _, r := range v.ReplicasOfShare(share.GetId()) {
		if err := s.checkReplicaLost(v, share, r, vouched); err != nil {
			return err
		}
	}
	return nil
}

func (s *replicas) checkReplicaLost(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica, vouched bool) error {
	host, _ := v.Host(r.GetHostId())
	said := s.Soft.FreshReport(r, time.Now())
	missing := said.GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING && !said.GetError().GetRetrying()
	empty := r.GetId() != share.GetFencing().GetOwnerReplicaId() && said != nil && said.GetError().GetCode() != tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_POOL_UNAVAILABLE
	switch {
	case raftfsm.IsOffsite(r) || raftfsm.Recovering(share) || vouched && host.GetState() == tarnv1.HostState_HOST_STATE_DOWN || !recovery.HasPool(host, r.GetPool()):
	case said.GetHeadGuid() != 0 || said.GetReady():
		return &raftfsm.Error{Code: raftfsm.AlreadyExists, Message: "share " + problem.QuotedName(share) + " is not lost: " + host.GetName() + " has its data"}
	case !missing && !empty:
		return gate.Refused(cause.NotReported, "", "host %s has not said whether it has the data of share %s: `tarn replica show %s` says more", host.GetName(), problem.QuotedName(share), r.GetId())
	}
	return nil
}

// heldOrders returns the orders that wait on an off-site host: those that it has reported, and the deletions that
// it has not heard of.
func (c *core) heldOrders(v *raftfsm.View, h *tarnv1.Host) (all []*tarnv1.HeldOrder) {
	if !h.GetOffsite() {
		return nil
	}
	heard := map[string]bool{}
	if seen, ok := c.Soft.Host(h.GetId()); ok {
		for _, o := range seen.HeldOrders {
			all, heard[o.GetReplicaId()] = append(all, proto.CloneOf(o)), heard[o.GetReplicaId()] || o.GetKind() == tarnv1.HeldOrderKind_HELD_ORDER_KIND_DELETION
		}
	}
	for o := range v.RemovalsOn(h.GetId()) {
		if share, _ := v.Share(o.GetShareId()); !heard[o.GetReplicaId()] && h.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
			all = append(all, &tarnv1.HeldOrder{Kind: tarnv1.HeldOrderKind_HELD_ORDER_KIND_DELETION, ShareId: o.GetShareId(), ShareName: share.GetName(), ReplicaId: o.GetReplicaId()})
		}
	}
	return all
}

// heldOrdersOf returns the orders about one share that wait on any off-site host.
func (c *core) heldOrdersOf(v *raftfsm.View, who gate.Caller, shareID string) (all []*tarnv1.HeldOrder) {
	for h := range v.Hosts() {
		for _, o := range c.heldOrders(v, h) {
			if o.Host = h.GetName(); !who.IsOperator() {
				o.Host, o.Detail = "", ""
			}
			if o.GetShareId() == shareID {
				all = append(all, o)
			}
		}
	}
	return all
}

// settingsAt returns Replica.offsite for a new replica at place, which may name a host and a pool. A second replica on
// a host is a local copy if its share is in place, or if it is given such settings.
func settingsAt(v *raftfsm.View, share *tarnv1.Share, place string, asked *tarnv1.Offsite) *tarnv1.Offsite {
	name, pool := hostpool.Cut(place)
	h, _ := hostByRef(v, name) // the scheduler reports an unknown host
	local := v.FitsLocalCopy(share, h.GetId(), pool) && (asked != nil || share.GetInPlace() || share.GetTree() != nil)
	if asked == nil && !local {
		return nil
	}
	return &tarnv1.Offsite{Rpo: asked.GetRpo(), Hours: asked.GetHours(), RateLimit: asked.GetRateLimit(), Local: local}
}

// orphanFor returns the replica id of the orphan that a new off-site copy goes on from, or "".
func (s *replicas) orphanFor(req *tarnv1.CreateReplicaRequest) string {
	v := s.State.View()
	name, pool := hostpool.Cut(req.GetOnlyHost())
	h, _ := hostByRef(v, name) // the scheduler reports an unknown host
	share, _ := v.Share(req.GetShareId())
	seen, ok := s.Soft.Host(h.GetId())
	if !ok || !h.GetOffsite() || pool == "" && len(h.GetPools()) != 1 {
		return ""
	}
	return reconcile.OrphanToTakeUp(v, seen.Unknown, share, cmp.Or(pool, h.GetPools()[0].GetName()))
}
