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

// An agent from before release.Oldest cannot register, report or get a lease, and gets no new assignments. So all other
// code sees a host that is cut off. Its renewals still tell it which of its rights have ended.

func isOld(h *tarnv1.Host) bool { return h != nil && release.Of(h) < release.Oldest }

// refuseOldAgent returns an error if a host that calls with this session is old. The code is unavailable, since such an
// agent ends its standing rights at any other refusal.
func (s *agentService) refuseOldAgent(h *tarnv1.Host, session string) error {
	switch {
	case !isOld(h):
		return nil
	case h.GetSessionId() != session: // the caller may have been upgraded since h was stored
		return connect.NewError(connect.CodeUnavailable, errors.New("this agent has not registered yet"))
	}
	why := release.Refusal(h.GetName())
	s.Soft.RefuseOld(h, why, time.Now())
	return connect.NewError(connect.CodeUnavailable, errors.New(why))
}

// revisionWithoutNews returns the revision for the answer to a poll that brings no assignments. A host with an old record
// gets the present one. If a restore has brought that record back, an off-site host sees a leap, and registers again.
func revisionWithoutNews(v *raftfsm.View, req *tarnv1.AssignmentsRequest) uint64 {
	if h, _ := v.Host(req.GetHostId()); !isOld(h) {
		return req.GetAfterRevision()
	}
	revision, _ := v.HostRevision(req.GetHostId())
	return max(revision, req.GetAfterRevision())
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
