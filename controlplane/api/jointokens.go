package api

import (
	"context"

	"github.com/google/uuid"

	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// tokenID returns the id under which operators see a join token. The hash cannot be derived from the
// id, nor the secret from the hash.
func tokenID(hash string) string {
	return uuid.NewSHA1(uuid.NameSpaceOID, []byte("tarn join token id "+hash)).String()
}

// returningID resolves ref to the id of the existing host or control-plane node that a join token lets
// rejoin. It returns "" for an empty ref.
func (s *operators) returningID(role identity.Role, ref string) (string, error) {
	if ref == "" {
		return "", nil
	}
	v, id := s.State.View(), ref
	if role == identity.RoleAgent || role == identity.RoleOffsite {
		host, err := hostByRef(v, ref)
		if err != nil {
			return "", err
		}
		if host.GetOffsite() != (role == identity.RoleOffsite) {
			return "", gate.Refused(cause.Conflict, "role", "does not fit host %s: an off-site host returns with the role offsite, and any other with agent", host.GetName())
		}
		id = host.GetId()
	} else if node, err := s.isMember(ref); err != nil {
		return "", err
	} else if !node {
		return "", gate.NotFound("control-plane node", ref)
	}
	if v.Revoked(id) {
		return "", gate.Refused(cause.Ended, "node_id", "was revoked, for good: it joins as a new one, with a token that names nobody")
	}
	return id, nil
}

// ListJoinTokens implements tarnv1connect.OperatorServiceHandler.
func (s *operators) ListJoinTokens(ctx context.Context, req *tarnv1.ListJoinTokensRequest) (*tarnv1.ListJoinTokensResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ListJoinTokensResponse{}
	for t := range v.JoinTokens() {
		out.JoinTokens = append(out.JoinTokens, &tarnv1.JoinTokenInfo{
			Id: tokenID(t.GetHash()), Role: t.GetRole(), ProjectId: t.GetProjectId(), ProjectRole: t.GetProjectRole(),
			ExpiresAt: t.GetExpiresAt(), UsedBy: t.GetUsedBy(), CreatedBy: t.GetCreatedBy(), CreatedAt: t.GetCreatedAt(),
			NodeId: t.GetNodeId(),
		})
	}
	return out, nil
}

// RevokeJoinToken implements tarnv1connect.OperatorServiceHandler.
func (s *operators) RevokeJoinToken(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		for t := range v.JoinTokens() {
			if tokenID(t.GetHash()) == req.GetId() {
				return &raftv1.Command{Verb: &raftv1.Command_RevokeJoinToken{
					RevokeJoinToken: &raftv1.RevokeJoinToken{Hash: t.GetHash(), Id: req.GetId()},
				}}, nil
			}
		}
		return nil, gate.NotFound("join token", req.GetId())
	}))
}
