package api

import (
	"context"
	"errors"

	"tarn/controlplane/reconcile"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Rebalance implements tarnv1connect.HostServiceHandler.
func (s *hosts) Rebalance(ctx context.Context, req *tarnv1.MoveSharesRequest) (*tarnv1.MoveSharesResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	out, balancer := &tarnv1.MoveSharesResponse{}, reconcile.NewBalancer(s.Policy, v, s.lazyReports()(), newID)
	if req.GetDryRun() {
		out.Moves = balancer.Plan()
	}
	for _, move := range req.GetMoves() {
		m, cmd := balancer.Advance(move)
		if m.Move, out.Moves = move, append(out.Moves, m); cmd == nil {
			continue
		}
		_, err := s.propose(ctx, cmd)
		if refusal, ok := errors.AsType[*raftfsm.Error](err); ok {
			m.State, m.Detail = moveBlocked, refusal.Message
		} else if err != nil {
			return nil, err
		}
	}
	return out, nil
}
