package api

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/reserved"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// MendReplica implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) MendReplica(ctx context.Context, req *tarnv1.MendReplicaRequest) (*tarnv1.MendReplicaResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err = cmp.Or(err, s.checkLeading()); err != nil {
		return nil, err
	}
	r, err := gate.From(ctx).Replica(v, req.GetId())
	if err != nil {
		return nil, err
	}
	plan, order, err := s.planMend(v, r)
	if err == nil && !req.GetDryRun() {
		_, err = s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_ResyncReplica{ResyncReplica: order}})
	}
	return plan, err
}

func (s *replicas) planMend(v *raftfsm.View, r *tarnv1.Replica) (*tarnv1.MendReplicaResponse, *raftv1.ResyncReplica, error) {
	damaged, err := s.damagedParts(v, r)
	if err != nil {
		return nil, nil, err
	}
	plan, order := &tarnv1.MendReplicaResponse{}, &raftv1.ResyncReplica{Id: r.GetId(), DamagedGuids: map[string]uint64{}}
	for _, part := range damaged {
		share, _ := v.Share(part.GetShareId())
		if order.DamagedGuids[part.GetId()], err = s.datasetToMend(v, share, part); err != nil {
			return nil, nil, err
		}
		plan.Names = append(plan.Names, cmp.Or(share.GetName(), share.GetId()))
	}
	pool, _ := s.Soft.Pool(r.GetHostId(), r.GetPool())
	own, others := reserved.Split(pool.GetReservations(), r.GetDataset())
	plan.NeededBytes, plan.FreeBytes = s.sourceBytes(v, damaged), int64(pool.GetFreeCapacityGib()*(1<<30))+own
	if plan.GetNeededBytes() > plan.GetFreeBytes() {
		host, _ := v.Host(r.GetHostId())
		return nil, nil, gate.Refused(cause.NoPlace, "", "a new copy needs up to %s beside the present one, and its pool has %s free: %s, or make a copy elsewhere with `tarn replica create %s --to HOST`",
			display.Bytes(plan.GetNeededBytes()), display.Bytes(plan.GetFreeBytes()), cmp.Or(reserved.Advice(others, host.GetName()), "add space"), r.GetShareId())
	}
	return plan, order, nil
}

// damagedParts returns those of a copy and of its members' copies that are damaged, or that refuse all
// increments. It returns all if ZFS has found damage, and names no dataset.
func (s *replicas) damagedParts(v *raftfsm.View, r *tarnv1.Replica) ([]*tarnv1.Replica, error) {
	share, _ := v.Share(r.GetShareId())
	if share.GetFencing().GetOwnerReplicaId() == r.GetId() || raftfsm.Mirrored(share) {
		return nil, gate.Refused(cause.ActiveReplica, "", "the replica is active, and only a copy can be sent anew; see `tarn runbook damaged data`")
	}
	all := []*tarnv1.Replica{r}
	for _, m := range v.MembersOf(share) {
		if beside := v.Beside(m, r); raftfsm.HasData(beside) {
			all = append(all, beside)
		}
	}
	named := slices.DeleteFunc(slices.Clone(all), func(part *tarnv1.Replica) bool {
		report := s.Soft.FreshReport(part, time.Now())
		return !reconcile.Damaged(report) && !report.GetError().GetNeedsFullStream()
	})
	switch {
	case len(named) > 0:
		return named, nil
	case v.Suspect(r):
		return all, nil
	}
	return nil, gate.Refused(cause.Conflict, "", "the copy has no known damage; `tarn replica verify %s` looks for that", r.GetId())
}

// datasetToMend returns the GUID of a copy's dataset. It refuses unless the active replica can replace that.
func (s *replicas) datasetToMend(v *raftfsm.View, share *tarnv1.Share, r *tarnv1.Replica) (uint64, error) {
	owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
	switch source, own := s.Soft.FreshReport(owner, time.Now()), s.Soft.FreshReport(r, time.Now()); {
	case !source.GetWritable() || reconcile.Damaged(source) || v.Suspect(owner):
		return 0, gate.Refused(cause.WouldLoseData, "", "the active replica of %q is not served, or may be damaged, too, so this copy may be the best that is left; see `tarn share show %s`", share.GetName(), share.GetId())
	case share.GetFencing().GetPreparing() != nil && !share.GetFencing().GetPreparing().GetCancelled():
		return 0, gate.Refused(cause.PromotionRunning, "", "a promotion of the share is running; try again when it has ended")
	case own.GetDatasetGuid() == 0:
		return 0, gate.Refused(cause.NotReported, "",
			"its host does not report the dataset of %q: start the agent, and import the pool", share.GetName())
	default:
		return own.GetDatasetGuid(), nil
	}
}

// sourceBytes returns the space that the sources of some copies of one share or group use, without the other members.
func (s *replicas) sourceBytes(v *raftfsm.View, copies []*tarnv1.Replica) (total int64) {
	used := func(m *tarnv1.Share) int64 {
		return s.Soft.Observation(m.GetFencing().GetOwnerReplicaId(), time.Now()).GetUsedBytes()
	}
	first, _ := v.Share(copies[0].GetShareId())
	group, _ := v.Share(first.GetGroupId())
	below := map[string]int64{}
	for _, m := range v.MembersOf(group) {
		below[path.Dir(m.GetMemberName())] += used(m)
	}
	for _, r := range copies {
		share, _ := v.Share(r.GetShareId())
		total += max(0, used(share)-below[path.Clean(share.GetMemberName())])
	}
	return total
}
