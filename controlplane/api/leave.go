package api

import (
	"context"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Leave implements tarnv1connect.AgentServiceHandler.
func (s *agentService) Leave(ctx context.Context, req *tarnv1.LeaveRequest) (*tarnv1.LeaveResponse, error) {
	if err := gate.From(ctx).SpeaksFor(req.GetHostId()); err != nil {
		return nil, err
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	if v.CommandVersion() < raftfsm.Version9 {
		return nil, gate.Refused("host_id", "not all control-plane nodes are upgraded")
	}
	plan := planLeave(v, req.GetHostId())
	if req.GetDryRun() {
		return plan, nil
	}
	_, err = s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_EndHostShares{EndHostShares: &raftv1.EndHostShares{HostId: req.GetHostId()}}})
	// A promotion may have begun since the plan.
	return &tarnv1.LeaveResponse{Shares: plan.GetShares(), CopyReplicaIds: planLeave(s.State.View(), req.GetHostId()).GetCopyReplicaIds()}, err
}

func planLeave(v *raftfsm.View, hostID string) *tarnv1.LeaveResponse {
	plan := &tarnv1.LeaveResponse{}
	for r := range v.ReplicasOnHost(hostID) {
		switch share, _ := v.Share(r.GetShareId()); {
		case raftfsm.Mirrored(share):
		case !raftfsm.EndsWithHost(share, r):
			plan.CopyReplicaIds = append(plan.CopyReplicaIds, r.GetId())
		case !raftfsm.IsMember(share):
			ending := &tarnv1.EndingShare{Id: share.GetId(), Name: share.GetName()}
			for _, other := range v.ReplicasOfShare(share.GetId()) {
				if other.GetHostId() != hostID && raftfsm.HasData(other) && !raftfsm.IsOffsite(other) {
					ending.CopyReplicaId = other.GetId()
				}
			}
			plan.Shares = append(plan.Shares, ending)
		}
	}
	return plan
}
