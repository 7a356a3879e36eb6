package api

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const defaultTokenLife = time.Hour

// operators is OperatorService.
type operators struct {
	*core
	backups downloads
}

// ListRaftServers implements tarnv1connect.OperatorServiceHandler, on any node.
func (s *operators) ListRaftServers(context.Context, *tarnv1.ListRaftServersRequest) (*tarnv1.ListRaftServersResponse, error) {
	return s.raftServers()
}

func (s *operators) raftServers() (*tarnv1.ListRaftServersResponse, error) {
	servers, err := s.Cluster.Servers()
	if err != nil {
		return nil, err
	}
	leader, _, _ := s.Cluster.Leader()
	stats := s.Cluster.Stats()
	contact := map[string]time.Duration{}
	for _, f := range stats.FollowersSeen {
		contact[f.ID] = f.Contact
	}
	out := &tarnv1.ListRaftServersResponse{Index: stats.CommitIndex}
	for _, m := range servers {
		server := &tarnv1.RaftServer{Id: m.ID, Address: m.Addr, Voter: m.Voter, Leader: m.ID == leader, Version: s.versionOf(m.ID)}
		if since, ok := contact[m.ID]; ok && since >= 0 {
			server.LastContact = durationpb.New(since)
		}
		out.Servers = append(out.Servers, server)
	}
	return out, nil
}

// AddRaftServer implements tarnv1connect.OperatorServiceHandler. A control-plane node may add only
// itself. This method cannot change a member's address; see Hello.
func (s *operators) AddRaftServer(ctx context.Context, req *tarnv1.AddRaftServerRequest) (*tarnv1.ListRaftServersResponse, error) {
	who := gate.From(ctx)
	if who.Grant == gate.ControlNode && who.Identity.ID != req.GetId() {
		return nil, gate.Denied("field id: the certificate is of node %s", who.Identity.ID)
	}
	err := s.Membership.AddServer(ctx, req.GetId(), req.GetAddress())
	if errors.Is(err, consensus.ErrTooOld) {
		return nil, gate.Refused(cause.NeedsUpgrade, "address", "%v", err)
	}
	if err != nil {
		return nil, err
	}
	return s.raftServers()
}

// RemoveRaftServer implements tarnv1connect.OperatorServiceHandler.
func (s *operators) RemoveRaftServer(ctx context.Context, req *tarnv1.RemoveRaftServerRequest) (*tarnv1.ListRaftServersResponse, error) {
	if !s.Quorum.Excludes(req.GetId()) { // otherwise a takeover has already removed it
		if err := s.Membership.RemoveServer(ctx, req.GetId()); err != nil {
			return nil, err
		}
	}
	if err := s.Quorum.Forget(req.GetId()); err != nil {
		return nil, err
	}
	return s.raftServers()
}

// Hello implements tarnv1connect.OperatorServiceHandler.
func (s *operators) Hello(ctx context.Context, req *tarnv1.HelloRequest) (*tarnv1.HelloResponse, error) {
	if who := gate.From(ctx); who.Identity.ID != req.GetId() {
		return nil, gate.Denied("field id: the certificate is of node %s", who.Identity.ID)
	}
	if err := s.checkCommandVersion(req); err != nil {
		return nil, err
	}
	answer, err := s.Membership.HandleJoin(ctx, consensus.JoinRequest{
		Server:   consensus.Server{ID: req.GetId(), Addr: req.GetAddress()},
		Known:    consensus.ServersOf(req.GetKnown()),
		Founders: consensus.ServersOf(req.GetFounders()),

		StillMember: req.GetStillMember(), Former: req.GetFormerMember(),
	})
	if err != nil {
		return nil, err
	}
	upkeep := s.Upkeep.own()
	return &tarnv1.HelloResponse{
		Id:            s.NodeID,
		HasCluster:    answer.Status != consensus.JoinNoCluster,
		Joined:        answer.Status == consensus.JoinDone,
		LeaderAddress: answer.LeaderAddr,
		Known:         consensus.Messages(answer.Known),
		Consent:       answer.Consent,
		Removed:       answer.Status == consensus.JoinRemoved,

		CommandVersion:  cmp.Or(s.CommandVersion, raftfsm.CommandVersion),
		RulesHash:       s.Policies.Policy().Hash(),
		AuthorityEndsAt: upkeep.AuthorityEnds,
		OverdueBackup:   upkeep.Backup,
		SystemDisk:      upkeep.Disk, KeystoneError: upkeep.KeystoneError,
	}, nil
}

// checkCommandVersion refuses a joining node that is too old to apply the commands in this cluster's
// log.
func (s *operators) checkCommandVersion(req *tarnv1.HelloRequest) error {
	have := s.State.View().CommandVersion()
	if knows := req.GetCommandVersion(); !req.GetStillMember() && knows < have {
		return gate.Refused(cause.NeedsUpgrade, "command_version", "the cluster is at command version %d, this node knows up to %d: install a newer tarn on it", have, knows)
	}
	return nil
}

// CreateJoinToken implements tarnv1connect.OperatorServiceHandler. The log keeps
// the token's hash, never the token.
func (s *operators) CreateJoinToken(ctx context.Context, req *tarnv1.CreateJoinTokenRequest) (*tarnv1.CreateJoinTokenResponse, error) {
	ca := s.Authority.CA
	if ca == nil {
		return nil, gate.Refused(cause.Misconfigured, "", "this node has no key of the authority; ask one that has ca.key")
	}
	returning, err := s.returningID(identity.Role(req.GetRole()), req.GetNodeId())
	if err != nil {
		return nil, err
	}
	life := cmp.Or(req.GetTtl().AsDuration(), defaultTokenLife)
	// The token expires by the state's clock, which an earlier leader may have set ahead.
	now := time.Now()
	if state := s.State.View().Time(); state.After(now) {
		now = state
	}
	token, kept, err := identity.NewToken(ca.Cluster(), ca.Hash(), identity.Role(req.GetRole()), now, life)
	if err != nil {
		return nil, err
	}
	expires := timestamppb.New(kept.Expires)
	_, err = s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_PutJoinToken{PutJoinToken: &raftv1.PutJoinToken{
		Token: &raftv1.JoinToken{
			Hash: kept.Hash, Role: req.GetRole(), ExpiresAt: expires,
			ProjectId: req.GetProjectId(), ProjectRole: req.GetProjectRole(),
			CreatedBy: gate.From(ctx).Actor(), CreatedAt: timestamppb.New(now),
			NodeId: returning,
		},
	}}})
	if err != nil {
		return nil, err
	}
	return &tarnv1.CreateJoinTokenResponse{Token: token.Reveal(), ExpiresAt: expires}, nil
}
