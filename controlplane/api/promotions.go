package api

import (
	"context"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
)

// PreviewPromotion implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) PreviewPromotion(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.PromotionPreview, error) {
	if _, err := gate.From(ctx).Replica(s.State.View(), req.GetId()); err != nil {
		return nil, err
	}
	return nil, unimplemented()
}

// GetPromotion implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) GetPromotion(ctx context.Context, req *tarnv1.GetPromotionRequest) (*tarnv1.Promotion, error) {
	return nil, gate.NotFound("promotion", req.GetOpId())
}

// ListPromotions implements tarnv1connect.ReplicaServiceHandler.
func (s *replicas) ListPromotions(ctx context.Context, req *tarnv1.ListPromotionsRequest) (*tarnv1.ListPromotionsResponse, error) {
	if _, err := gate.From(ctx).Share(s.State.View(), req.GetShareId()); err != nil {
		return nil, err
	}
	return nil, unimplemented()
}
