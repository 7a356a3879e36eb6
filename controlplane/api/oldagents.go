package api

import (
	"errors"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/assignment"
	"tarn/internal/release"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// An agent from before release.Oldest cannot register, report, poll or get a lease, so all other code sees a host that
// is cut off. Its renewals still tell it which of its rights have ended.

// checkRelease returns an error for a host whose release is too old. The code is unavailable, since such an agent ends
// its standing rights at any other refusal. h may be nil.
func checkRelease(h *tarnv1.Host) *connect.Error {
	if h == nil || release.Of(h) >= release.Oldest {
		return nil
	}
	return connect.NewError(connect.CodeUnavailable, errors.New(release.Refusal(h.GetName())))
}

// refuseOldAgent is checkRelease on the leader, which remembers the refusal for operators.
func (s *agentService) refuseOldAgent(h *tarnv1.Host, session string) error {
	refusal := checkRelease(h)
	switch {
	case refusal == nil:
		return nil
	case h.GetSessionId() != session: // the caller may have been upgraded since h was stored
		return connect.NewError(connect.CodeUnavailable, errors.New("this agent has not registered yet"))
	}
	s.Soft.RefuseOld(h, refusal.Message(), time.Now())
	return refusal
}

// describedBy returns what a host's agent has said of itself: in its registration if that was refused for its release,
// as after a downgrade, or else in the stored one. It is nil for an unknown host.
func (s *agentService) describedBy(v *raftfsm.View, hostID, session string) *tarnv1.Host {
	stored, known := v.Host(hostID)
	if said := s.Soft.RefusedOld(hostID); known && said != nil && said.GetSessionId() == session {
		return said
	}
	return stored
}

// revokeOnly answers the renewal of a refused agent with the rights that have ended, or else with the refusal. The answer
// grants nothing. Without it, an agent that cannot register would go on writing to a share that has moved.
func (s *agentService) revokeOnly(v *raftfsm.View, req *tarnv1.RenewLeaseRequest, refusal error) (*tarnv1.RenewLeaseResponse, error) {
	_, revoked := assignment.Entitled(v, req.GetHostId(), req.GetShares())
	// The answer to a short renewal that is out of date makes the agent name its shares.
	outdated := len(req.GetRevision()) > 0 && !assignment.Unchanged(v, req.GetHostId(), req.GetRevision())
	if len(revoked) == 0 && !outdated {
		return nil, refusal
	}
	return &tarnv1.RenewLeaseResponse{Nonce: req.GetNonce(), Revoked: revoked, Grace: durationpb.New(s.LeaseGrace)}, nil
}
