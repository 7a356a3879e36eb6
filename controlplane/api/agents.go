package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/assignment"
	"tarn/controlplane/gate"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// agentService is AgentService.
type agentService struct {
	*core
	revocations revocations
	connections connections
	spread      clockSpread
	renewals    batches
	election    electionWait
}

// Register implements tarnv1connect.AgentServiceHandler. It writes to the log only if the registration
// differs from the stored one.
func (s *agentService) Register(ctx context.Context, req *tarnv1.RegisterRequest) (*tarnv1.RegisterResponse, error) {
	if err := gate.From(ctx).SpeaksFor(req.GetHost().GetId()); err != nil {
		return nil, err
	}
	if err := s.proveLeadership(ctx); err != nil {
		return nil, err
	}
	if err := s.refuseOldAgent(req.GetHost(), req.GetHost().GetSessionId()); err != nil {
		return nil, err
	}
	if offsite := gate.From(ctx).Grant == gate.Offsite; offsite != req.GetHost().GetOffsite() || offsite && req.GetHost().GetAddress()+req.GetHost().GetGossipAddress() != "" {
		return nil, gate.Denied("field host.offsite: an off-site host, and no other, has a certificate of role offsite; it has no address")
	}
	if err := s.checkArrival(req.GetHost()); err != nil {
		return nil, err
	}
	holdSettings(s.State.View(), req.GetHost())
	if stored, ok := s.State.View().Host(req.GetHost().GetId()); ok && sameHost(stored, req.GetHost()) {
		s.Leases.Registered(stored.GetId(), stored.GetSessionId(), false)
		return s.registerResponse(stored), nil
	}
	// Clear the output-only fields. The state machine would store them, and teaching it otherwise
	// would need a new command version.
	req.GetHost().AnotherLifeAt, req.GetHost().Refused, req.GetHost().UnreachableAt = nil, nil, nil
	req.GetHost().SignOfLife = nil
	if stored, ok := s.State.View().Host(req.GetHost().GetId()); ok && stored.GetSessionId() != req.GetHost().GetSessionId() {
		s.Soft.Arrives(stored.GetId(), req.GetHost().GetSessionId(), time.Now())
	}
	taken, err := s.admitMachine(req.GetHost())
	if err != nil {
		return nil, err
	}
	h, err := record[*tarnv1.Host](s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_RegisterHost{
		RegisterHost: &raftv1.RegisterHost{Host: req.GetHost()},
	}}))
	taken(err)
	if err != nil {
		return nil, err
	}
	s.placer.forget()
	return s.registerResponse(h), nil
}

// registerResponse returns the response to a registration. It includes the revocations, so that the
// host knows them before its assignments name any peer to serve.
func (s *agentService) registerResponse(h *tarnv1.Host) *tarnv1.RegisterResponse {
	return &tarnv1.RegisterResponse{Host: h, ClusterId: s.ClusterID, Revocations: s.revocations.list(s.State.View())}
}

// sameHost reports whether a registration equals the stored host in the fields that the agent
// supplies. Free space is ignored: it changes all the time and is sent in reports.
func sameHost(stored, said *tarnv1.Host) bool {
	return proto.Equal(agentSuppliedFields(stored), agentSuppliedFields(said))
}

func agentSuppliedFields(h *tarnv1.Host) *tarnv1.Host {
	out := &tarnv1.Host{
		Id: h.GetId(), Name: h.GetName(), AvailabilityZone: h.GetAvailabilityZone(), Address: h.GetAddress(),
		Backend: h.GetBackend(), Version: h.GetVersion(), FenceClass: h.GetFenceClass(),
		SessionId: h.GetSessionId(), Capabilities: h.GetCapabilities(), GossipAddress: h.GetGossipAddress(), Machine: h.GetMachine(),
		HeldSettings: h.GetHeldSettings(), Offsite: h.GetOffsite(), Release: h.GetRelease(),
	}
	for _, p := range h.GetPools() {
		out.Pools = append(out.Pools, &tarnv1.Pool{
			Name: p.GetName(), Guid: p.GetGuid(), AvailabilityZone: p.GetAvailabilityZone(), ReplicationDomain: p.GetReplicationDomain(),
			ReplicationTypes: p.GetReplicationTypes(), TotalCapacityGib: p.GetTotalCapacityGib(),
			ReservedPercentage: p.GetReservedPercentage(), MaxOverSubscriptionRatio: p.GetMaxOverSubscriptionRatio(),
			ThinProvisioning: p.GetThinProvisioning(), StorageProtocol: p.GetStorageProtocol(), Capabilities: p.GetCapabilities(),
		})
	}
	return out
}

// Assignments implements tarnv1connect.AgentServiceHandler. Any node answers. A stale response is
// harmless, because agents ignore a revision lower than one they have seen.
func (s *agentService) Assignments(ctx context.Context, req *tarnv1.AssignmentsRequest) (*tarnv1.AssignmentsResponse, error) {
	if err := gate.From(ctx).SpeaksFor(req.GetHostId()); err != nil {
		return nil, err
	}
	if s.Quorum.Unsure() || s.State.View().Index() < req.GetMinIndex() {
		return nil, mayBeOld()
	}
	news, err := s.awaitRevision(ctx, req)
	if err != nil {
		return nil, err
	}
	if !news {
		_, known := s.State.View().Host(req.GetHostId())
		if known && !s.Cluster.HearsLeader() { // the agent would stay with a node that is cut off, and miss a new epoch
			return nil, mayBeOld()
		}
		return &tarnv1.AssignmentsResponse{Revision: revisionWithoutNews(s.State.View(), req), Unchanged: true, UnknownHost: !known}, nil
	}
	return assignment.Answer(s.State.View(), req), nil
}

func mayBeOld() error {
	return connect.NewError(connect.CodeUnavailable, errors.New("the records of this node may be old, ask another"))
}

// awaitRevision waits until the host's assignments are newer than req.AfterRevision. It returns false
// if max_wait passes first.
func (s *agentService) awaitRevision(ctx context.Context, req *tarnv1.AssignmentsRequest) (bool, error) {
	timer := time.After(req.GetMaxWait().AsDuration())
	for {
		v := s.State.View()
		revision, changed := v.HostRevision(req.GetHostId())
		h, _ := v.Host(req.GetHostId())
		if revision > req.GetAfterRevision() && !isOld(h) { // an old agent might misread an order, and destroy data
			return true, nil
		}
		select {
		case <-changed:
		case <-timer:
			return false, nil
		case <-ctx.Done():
			return false, pollCutShort()
		}
	}
}

// AwaitInquiry implements tarnv1connect.AgentServiceHandler.
func (s *agentService) AwaitInquiry(ctx context.Context, req *tarnv1.AwaitInquiryRequest) (*tarnv1.AwaitInquiryResponse, error) {
	if err := cmp.Or(gate.From(ctx).SpeaksFor(req.GetHostId()), s.checkLeading()); err != nil {
		return nil, err
	}
	select {
	case <-s.Soft.NewlyAsked(req.GetHostId()):
		return &tarnv1.AwaitInquiryResponse{Asked: true}, nil
	case <-time.After(req.GetMaxWait().AsDuration()):
		return &tarnv1.AwaitInquiryResponse{}, nil
	case <-ctx.Done():
		return nil, pollCutShort()
	}
}

func pollCutShort() error {
	return connect.NewError(connect.CodeUnavailable, errors.New("the poll was cut short, ask again"))
}

// Report implements tarnv1connect.AgentServiceHandler.
func (s *agentService) Report(ctx context.Context, req *tarnv1.ReportRequest) (*tarnv1.ReportResponse, error) {
	if err := gate.From(ctx).SpeaksFor(req.GetHostId()); err != nil {
		return nil, err
	}
	s.election.wait(ctx)
	if err := s.checkLeading(); err != nil {
		return nil, err
	}
	if req.GetAnotherLife() {
		return s.noteAnotherLife(req.GetHostId())
	}
	v := s.State.View()
	if err := s.refuseOldAgent(s.describedBy(v, req.GetHostId(), req.GetSessionId()), req.GetSessionId()); err != nil {
		return nil, err
	}
	if err := checkSession(v, req.GetHostId(), req.GetSessionId()); err != nil {
		result := "stale"
		if e, ok := errors.AsType[*raftfsm.Error](err); ok && e.Code == raftfsm.NotFound {
			result = "unknown_host"
		}
		s.Count("report", result, 1)
		return nil, err
	}
	s.Count("report", "taken", 1)
	req.Replicas = slices.DeleteFunc(req.GetReplicas(), func(r *tarnv1.ReplicaReport) bool { return onOtherHost(v, r.GetReplicaId(), req.GetHostId()) })
	full := s.Soft.ReportOfAge(req, gate.ReportAge(ctx), time.Now())
	// Without TakesUnchanged, an agent of 0.9 names all its replicas in each report.
	out := &tarnv1.ReportResponse{WantFull: full, TakesUnchanged: true, Inquiries: s.Soft.Inquiries(req.GetHostId())}
	out.Revocations, out.SentAt = s.revocations.listIfChanged(v, req.GetRevocationsDigest()), timestamppb.Now()
	if full {
		out.FullAfter = durationpb.New(s.Soft.Turn(req.GetHostId(), replicasOn(v, req.GetHostId()), time.Now()))
	}
	periodic := req.GetFull() || req.GetRestUnchanged()
	if periodic {
		out.PeerClockDiffers = s.peerClockDiffers(v, req.GetHostId())
	}
	if gate.From(ctx).Grant == gate.Offsite { // it gets neither gossip keys nor the addresses of clients
		return out, nil
	}
	if periodic {
		out.Connections = s.connections.exchange(v, req)
	}
	if req.GetGossip().GetRunning() || req.GetGossip().GetWantsKey() {
		out.Gossip = s.Gossip.Orders(req.GetGossip())
	}
	return out, nil
}

func replicasOn(v *raftfsm.View, hostID string) (sum int) {
	h, _ := v.Host(hostID)
	for _, p := range h.GetPools() {
		_, replicas := v.PoolProvisioned(hostID, p.GetName())
		sum += replicas
	}
	return sum
}

// onOtherHost reports whether the replica belongs to a host other than hostID. Reports about such
// replicas must be dropped: they would replace those of the real host, so that one compromised host
// could hide the state of all others from the leader.
func onOtherHost(v *raftfsm.View, replicaID, hostID string) bool {
	r, ok := v.Replica(replicaID)
	return ok && r.GetHostId() != hostID
}

// checkSession returns an error unless session is the host's latest registered one. That refuses an
// agent from before a restart, and the older of two agents with one identity.
func checkSession(v *raftfsm.View, hostID, session string) error {
	h, ok := v.Host(hostID)
	if !ok {
		return gate.NotFound("host", hostID)
	}
	if h.GetSessionId() != session {
		return gate.Refused(cause.Ended, "session_id", "another session of this host has registered since; register again")
	}
	return nil
}
