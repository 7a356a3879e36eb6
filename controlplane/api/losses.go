package api

import (
	"context"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// AcknowledgeLoss implements tarnv1connect.ShareServiceHandler.
func (s *shares) AcknowledgeLoss(ctx context.Context, req *tarnv1.AcknowledgeLossRequest) (*tarnv1.Share, error) {
	who := gate.From(ctx)
	share, err := record[*tarnv1.Share](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if _, err := who.Share(v, req.GetId()); err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_AcknowledgeLoss{AcknowledgeLoss: &raftv1.AcknowledgeLoss{
			ShareId: req.GetId(), Epoch: req.GetEpoch(),
		}}}, nil
	}))
	return s.respond(who, share, err)
}
