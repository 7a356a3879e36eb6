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
	out := &tarnv1.LeaveResponse{Shares: endingShares(v, req.GetHostId())}
	if !req.GetDryRun() {
		_, err = s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_EndHostShares{EndHostShares: &raftv1.EndHostShares{HostId: req.GetHostId()}}})
		v = s.State.View() // a promotion may have begun meanwhile
	}
	for _, id := range req.GetShareIds() {
		share, exists := v.Share(id)
		owner, _ := v.Replica(share.GetFencing().GetOwnerReplicaId())
		if exists && !raftfsm.Mirrored(share) && (owner.GetHostId() != req.GetHostId() || !raftfsm.EndsWithHost(share, owner)) {
			out.ContinuedShareIds = append(out.ContinuedShareIds, id)
		}
	}
	return out, err
}

func endingShares(v *raftfsm.View, hostID string) (all []*tarnv1.EndingShare) {
	for r := range v.ReplicasOnHost(hostID) {
		share, _ := v.Share(r.GetShareId())
		if !raftfsm.EndsWithHost(share, r) || raftfsm.IsMember(share) {
			continue
		}
		ending := &tarnv1.EndingShare{Id: share.GetId(), Name: share.GetName()}
		for _, other := range v.ReplicasOfShare(share.GetId()) {
			if other.GetHostId() != hostID && raftfsm.HasData(other) && !raftfsm.MayBeAway(other) {
				ending.CopyReplicaId = other.GetId()
			}
		}
		all = append(all, ending)
	}
	return all
}
