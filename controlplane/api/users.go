package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const defaultUserLife = 30 * 24 * time.Hour

// CreateUser implements tarnv1connect.OperatorServiceHandler. The log keeps the token's
// hash, never the token.
func (s *operators) CreateUser(ctx context.Context, req *tarnv1.CreateUserRequest) (*tarnv1.CreateUserResponse, error) {
	if s.Authority.CAHash == "" {
		return nil, gate.Refused(cause.Misconfigured, "", "this node does not know its authority; ask another")
	}
	life := cmp.Or(req.GetTtl().AsDuration(), defaultUserLife)
	token, err := identity.NewUserToken(s.ClusterID, s.Authority.CAHash)
	if err != nil {
		return nil, err
	}
	u, err := record[*tarnv1.User](s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_PutUser{PutUser: &raftv1.PutUser{
		User: &tarnv1.User{
			Id: idOr(req.GetId()), Name: req.GetName(), ProjectId: req.GetProjectId(), Role: req.GetRole(),
			ExpiresAt: timestamppb.New(time.Now().Add(life)), CreatedBy: gate.From(ctx).Actor(),
			FormerName: req.GetFormerName(),
		},
		TokenHash: token.Hash(),
	}}}))
	if err != nil {
		return nil, err
	}
	return &tarnv1.CreateUserResponse{User: u, Token: token.Reveal()}, nil
}

// ListUsers implements tarnv1connect.OperatorServiceHandler.
func (s *operators) ListUsers(ctx context.Context, req *tarnv1.ListUsersRequest) (*tarnv1.ListUsersResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ListUsersResponse{}
	for u := range v.Users() {
		if matches(req.GetProjectId(), u.GetProjectId()) {
			out.Users = append(out.Users, u)
		}
	}
	out.Users, out.NextPageToken = pageOrAll(out.Users, req.GetLimit(), req.GetPageToken(), func(u *tarnv1.User) gate.Cursor { return gate.Cursor{ID: u.GetId()} })
	return out, nil
}

// RevokeUser implements tarnv1connect.OperatorServiceHandler. An id that belongs to no user is taken
// as a certificate's. Its holder is refused from now on, and cannot renew it.
func (s *operators) RevokeUser(ctx context.Context, req *tarnv1.RevokeUserRequest) (*tarnv1.User, error) {
	who := gate.From(ctx)
	return record[*tarnv1.User](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		id := req.GetUser()
		if u, ok := v.UserNamed(id); ok {
			id = u.GetId()
		} else if _, known := v.User(id); !known && !gate.IsUUID(id) {
			return nil, gate.NotFound("user", id)
		}
		if id == who.Identity.ID {
			return nil, gate.Refused(cause.Forbidden, "user", "is your own; another operator has to revoke it")
		}
		return &raftv1.Command{Verb: &raftv1.Command_RevokeUser{RevokeUser: &raftv1.RevokeUser{
			Id: id, Reason: req.GetReason(), By: who.Actor(),
		}}}, nil
	}))
}
