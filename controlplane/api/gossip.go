package api

import (
	"context"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
)

// Gossip distributes the gossip ring's keys and roster to the members, over mutual TLS. No decision
// depends on messages of the ring itself. Errors of Rotate are returned to the API's caller.
type Gossip interface {
	// KeyFile returns the key in use and the whole key file, for nodes that join. Both are empty if
	// there is no ring.
	KeyFile() (first, file []byte)
	// Orders returns the keys and roster that a storage host lacks, or nil if it is up to date.
	Orders(*tarnv1.GossipState) *tarnv1.GossipOrders
	// Exchange accepts the keys and roster of another control-plane node and returns this node's.
	Exchange(*tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error)
	// Rotate begins a key rotation on behalf of the actor by. A rotation that is under way continues,
	// and keeps its original actor.
	Rotate(ctx context.Context, by string) error
	// Reach fills in the gossip fields of a node's description. It probes the members with those ids.
	Reach(ctx context.Context, ids []string, out *tarnv1.ControlNode)
	// Keys returns the progress of the members, as far as this leader knows it.
	Keys() *tarnv1.GossipKeys
}

// GetGossipKeys implements tarnv1connect.OperatorServiceHandler, on the leader.
func (s *operators) GetGossipKeys(ctx context.Context, _ *tarnv1.GetGossipKeysRequest) (*tarnv1.GossipKeys, error) {
	if _, err := s.Log.ReadIndex(ctx); err != nil {
		return nil, err
	}
	return s.Gossip.Keys(), nil
}

// RotateGossipKey implements tarnv1connect.OperatorServiceHandler. The actor is recorded in the key
// files and in the leader's audit file, because the Raft log knows nothing of the ring.
func (s *operators) RotateGossipKey(ctx context.Context, _ *tarnv1.RotateGossipKeyRequest) (*tarnv1.GossipKeys, error) {
	if _, err := s.Log.ReadIndex(ctx); err != nil {
		return nil, err
	}
	actor := gate.From(ctx).Actor()
	if err := s.Gossip.Rotate(ctx, actor); err != nil {
		return nil, err
	}
	s.Logger.Info("the key of the gossip ring is rotated", "actor", actor)
	return s.Gossip.Keys(), nil
}

// ExchangeGossip implements tarnv1connect.OperatorServiceHandler. Only control-plane nodes may call
// it, and they have the keys anyway.
func (s *operators) ExchangeGossip(ctx context.Context, req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error) {
	if who := gate.From(ctx); who.Identity.ID != req.GetId() {
		return nil, gate.Denied("field id: the certificate is of node %s", who.Identity.ID)
	}
	answer, err := s.Gossip.Exchange(req)
	if err != nil {
		return nil, gate.Invalid("keyring", "%v", err)
	}
	return answer, nil
}
