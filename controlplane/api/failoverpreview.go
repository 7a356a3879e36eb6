package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// PreviewFailover implements tarnv1connect.HostServiceHandler. It runs on the leader, because only the
// leader has the hosts' reports.
func (s *hosts) PreviewFailover(ctx context.Context, req *tarnv1.PreviewFailoverRequest) (*tarnv1.PreviewFailoverResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	h, err := hostByRef(v, req.GetId())
	if err != nil {
		return nil, err
	}
	lost := reconcile.ForeseeHost(s.Policy, v, s.Soft.Snapshot(time.Now(), s.Leases), h.GetId())
	out := &tarnv1.PreviewFailoverResponse{
		HostId: h.GetId(), HostName: h.GetName(), Silent: lost.Silent, SilentFor: durationpb.New(lost.SilentFor),
		TakeoverIn: durationpb.New(lost.TakeoverIn), MissingProof: lost.Missing, LostPools: lost.Pools,
	}
	for _, f := range lost.Shares {
		out.Shares = append(out.Shares, describeFailover(v, f))
	}
	return out, nil
}

func describeFailover(v *raftfsm.View, f reconcile.ShareForecast) *tarnv1.ShareFailover {
	out := &tarnv1.ShareFailover{
		ShareId: f.Share.GetId(), ShareName: f.Share.GetName(), ProjectId: f.Share.GetProjectId(),
		Obstacle: f.Obstacle, Obstacles: f.Obstacles, OpId: f.OpID, WaitingFor: f.Waits.Text, WaitReason: f.Waits.Reason,
	}
	if f.Target == nil {
		return out
	}
	host, _ := v.Host(f.Target.GetHostId())
	out.ReplicaId, out.HostName, out.AvailabilityZone = f.Target.GetId(), host.GetName(), f.Target.GetAvailabilityZone()
	if out.Loss = f.Loss; f.Loss != nil {
		out.Behind = durationpb.New(f.BeforeSilence())
	}
	return out
}
