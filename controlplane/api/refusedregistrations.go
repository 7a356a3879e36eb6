package api

import (
	"context"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

// refusalRecorder is an interceptor that records in the leader's memory why an agent's registration or report
// was refused, so that operators need not search the agent's log. It runs before validation, to see
// those errors too.
type refusalRecorder struct {
	gate.UnaryOnly
	*core
}

// WrapUnary implements connect.Interceptor.
func (n refusalRecorder) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if _, isReport := req.Any().(*tarnv1.ReportRequest); isReport {
			res, err := next(ctx, req)
			if err != nil && gate.ToConnect(err, "").Code() == connect.CodeInvalidArgument { // after other refusals it registers again
				n.Soft.Refuse(gate.From(ctx).Identity.ID, nil, "its reports are not valid: "+gate.ToConnect(err, "").Message(), time.Now())
			}
			return res, err
		}
		msg, ok := req.Any().(*tarnv1.RegisterRequest)
		if !ok || req.Spec().Procedure != tarnv1connect.AgentServiceRegisterProcedure {
			return next(ctx, req)
		}
		if err := n.checkLeading(); err != nil {
			return nil, err // redirects the caller to the leader
		}
		id := gate.From(ctx).Identity.ID
		res, err := next(ctx, req)
		switch {
		case err == nil:
			n.Soft.Accept(id)
		case isRefusal(err):
			n.Soft.Refuse(id, msg.GetHost(), gate.ToConnect(err, "").Message(), time.Now())
		}
		return res, err
	}
}

// isRefusal reports whether err persists until a person acts, as opposed to a temporary error or a
// redirect.
func isRefusal(err error) bool {
	switch rpc := gate.ToConnect(err, ""); rpc.Code() {
	case connect.CodeInvalidArgument, connect.CodeAlreadyExists, connect.CodePermissionDenied, connect.CodeNotFound:
		return true
	case connect.CodeFailedPrecondition:
		return rpc.Meta().Get(gate.LeaderHeader) == ""
	}
	return false
}

// refusals returns the agents that cannot register, keyed by the id in their certificates.
func (c *core) refusals(v *raftfsm.View) map[string]*tarnv1.Host {
	out := map[string]*tarnv1.Host{}
	for _, h := range c.Soft.Refused(time.Now()) {
		out[h.GetId()] = h
	}
	for h := range v.Hosts() {
		// A revoked agent is refused at authentication, before refusalRecorder sees it.
		if u, ok := v.User(h.GetId()); ok && u.GetRevokedAt() != nil {
			out[h.GetId()] = &tarnv1.Host{Id: h.GetId(), Refused: &tarnv1.RefusedRegistration{
				At: u.GetRevokedAt(), Reason: "its certificate was revoked: " + u.GetRevokedReason(),
			}}
		}
	}
	return out
}
