package api

import (
	"errors"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// beginRenewal checks the session of a lease renewal and returns the response without grants. The
// response has a new token, or says that a duplicate of the agent continues the session. v must have
// been read after a proof of leadership that began after the request arrived.
func (s *agentService) beginRenewal(v *raftfsm.View, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	host, session := req.GetHostId(), req.GetSessionId()
	if err := checkSession(v, host, session); err != nil {
		return nil, err
	}
	if !s.Policy.MayGrant(v) {
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("the log does not say yet how long to wait for leases of this leader, ask again"))
	}
	_, _, term := s.Cluster.Leader()
	verdict, token := s.lives.Judge(term, host, session, req.GetEcho(), func() bool {
		return checkSession(s.State.View(), host, session) == nil
	})
	switch verdict {
	case observe.Another:
		// This may be only a late request that its sender has abandoned. So do not raise an alarm
		// here; an agent that receives this response reports it.
		s.Logger.Debug("renewal of another life", "host", host, "session", session)
	case observe.Outdated:
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("leadership or session changed meanwhile, ask again"))
	}
	return &tarnv1.RenewLeaseResponse{
		Nonce: req.GetNonce(), Duration: durationpb.New(s.LeaseDuration), Token: token, AnotherLife: verdict == observe.Another,
		Grace: durationpb.New(s.LeaseGrace),
	}, nil
}

// noteAnotherLife handles the report of a duplicate agent that had to stop. The report is recorded for
// display only, and does not count as a heartbeat of the host.
func (s *agentService) noteAnotherLife(hostID string) (*tarnv1.ReportResponse, error) {
	h, ok := s.State.View().Host(hostID)
	if !ok {
		return nil, gate.NotFound("host", hostID)
	}
	s.Count("report", "another_life", 1)
	if s.Soft.AnotherLife(hostID, time.Now()) {
		s.Logger.Error("a copy of a host runs beside it, and has stopped serving: switch one off, or reboot the copy", "host", h.GetName(), "id", hostID)
	}
	return &tarnv1.ReportResponse{}, nil
}
