package api

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/controlplane/policy"
	"tarn/controlplane/problem"
	"tarn/internal/cause"
	"tarn/internal/keystoneid"
	"tarn/internal/nearest"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// findUser finds a user by name or id, among all that have or had a token.
func findUser(v *raftfsm.View, ref string) (*tarnv1.User, error) {
	if u, ok := v.UserNamed(ref); ok {
		return u, nil
	}
	if u, ok := v.User(ref); ok && u.GetRole() != "" {
		return u, nil
	}
	return nil, unknownUser(v, ref)
}

func unknownUser(v *raftfsm.View, ref string) error {
	var names []string
	for u := range v.Users() {
		if u.GetRevokedAt() == nil && u.GetName() != "" {
			names = append(names, u.GetName())
		}
	}
	if near := nearest.Name(ref, names); near != "" {
		return &raftfsm.Error{Code: raftfsm.NotFound, Message: "user " + strconv.Quote(ref) + " does not exist; did you mean " + strconv.Quote(near) + "?"}
	}
	return gate.NotFound("user", ref)
}

// quotaUserID resolves ref to the id under which quotas count a user's resources. ref is a user's
// name, an id of Keystone, or any UUID, since the cluster does not record the ids of certificates. Only operators can
// resolve the names of other projects' users.
func quotaUserID(v *raftfsm.View, who gate.Caller, ref string) (string, error) {
	if ref == "" || gate.IsUUID(ref) {
		return ref, nil
	}
	if u, ok := v.UserNamed(ref); !ok && keystoneid.Is(ref) {
		return keystoneid.Stored(ref), nil
	} else if !who.IsOperator() && (!ok || !who.MayWrite(u.GetProjectId())) {
		return "", gate.NotFound("user", ref)
	}
	u, err := findUser(v, ref)
	return u.GetId(), err
}

// RenewUser implements tarnv1connect.OperatorServiceHandler.
func (s *operators) RenewUser(ctx context.Context, req *tarnv1.RenewUserRequest) (*tarnv1.CreateUserResponse, error) {
	if s.Authority.CAHash == "" {
		return nil, gate.Refused(cause.Misconfigured, "", "this node does not know its authority; ask another")
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	old, err := findUser(v, req.GetUser())
	if err != nil {
		return nil, err
	}
	next := &tarnv1.User{Id: old.GetId(), ExpiresAt: timestamppb.New(time.Now().Add(cmp.Or(req.GetTtl().AsDuration(), lifeOf(old))))}
	if overlap := req.GetOverlap().AsDuration(); overlap > 0 {
		next.FormerTokenEndsAt = timestamppb.New(time.Now().Add(overlap))
	}
	token, err := identity.NewUserToken(s.ClusterID, s.Authority.CAHash)
	if err != nil {
		return nil, err
	}
	u, err := record[*tarnv1.User](s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_PutUser{PutUser: &raftv1.PutUser{
		Renew: true, User: next, TokenHash: token.Hash(),
	}}}))
	if err != nil {
		return nil, err
	}
	return &tarnv1.CreateUserResponse{User: u, Token: token.Reveal()}, nil
}

// GetCurrentUser implements tarnv1connect.OperatorServiceHandler.
func (s *operators) GetCurrentUser(ctx context.Context, _ *tarnv1.GetCurrentUserRequest) (*tarnv1.User, error) {
	return gate.From(ctx).User(), nil
}

// TestPolicy implements tarnv1connect.OperatorServiceHandler.
func (s *operators) TestPolicy(ctx context.Context, req *tarnv1.TestPolicyRequest) (*tarnv1.TestPolicyResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	rules := s.Policies.Policy()
	if text := req.GetPolicy(); text != "" {
		if rules, err = policy.Parse([]byte(text), gate.Actions()); err != nil {
			return nil, gate.Invalid("policy", "%v", err)
		}
		if info, ok := connect.CallInfoForHandlerContext(ctx); ok {
			for _, name := range problem.UnknownNames(v, rules) {
				info.ResponseHeader().Add(client.WarningHeader, strconv.QuoteToASCII("the policy names "+name))
			}
		}
	}
	rule, ok := rules.Rule(req.GetAction())
	if !ok {
		var names []string
		for _, a := range gate.Actions() {
			names = append(names, a.Name)
		}
		return nil, gate.Invalid("action", "%q does not exist%s; `tarn config policy` lists them", req.GetAction(), nearest.Question(req.GetAction(), names))
	}
	who, err := subjectOf(v, req)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.TestPolicyResponse{
		Allowed: rules.Allows(req.GetAction(), who), Rule: rule.Text, Origin: "built in",
		ReasonRequired: rule.Reason, SecondRequired: rule.Second, RulesHash: rules.Hash(),
	}
	if rule.Line > 0 {
		out.Origin = "line " + strconv.Itoa(rule.Line)
	}
	return out, nil
}

// subjectOf returns the subject that a TestPolicy request names: a user, or an arbitrary holder of a
// role.
func subjectOf(v *raftfsm.View, req *tarnv1.TestPolicyRequest) (policy.Subject, error) {
	role, id, _ := strings.Cut(req.GetWho(), "/")
	if keystoneid.Is(id) {
		id = keystoneid.Stored(id)
	}
	switch role {
	case policy.RoleReader, policy.RoleMember, policy.RoleOperator:
		return policy.Subject{Role: role, User: id, Project: req.GetProjectId()}, nil
	}
	u, err := findUser(v, req.GetWho())
	if err != nil && keystoneid.Is(role) {
		err = gate.Refused(cause.Unsupported, "who", "only Keystone knows the role of its user; name it, as in member/%s", role)
	}
	if err != nil {
		return policy.Subject{}, err
	}
	if u.GetRevokedAt() != nil {
		return policy.Subject{}, gate.Refused(cause.Ended, "who", "user %s was revoked and may do nothing", u.GetName())
	}
	s := policy.Subject{Role: u.GetRole(), User: u.GetId(), Name: u.GetName(), Project: u.GetProjectId()}
	if u.GetFormerName() {
		s.Name = ""
	}
	if s.Role == policy.RoleOperator {
		s.Project = req.GetProjectId()
	}
	return s, nil
}

// lifeOf returns the lifetime of a user's token. Without a record of it, the time since the user's creation is an upper bound.
func lifeOf(u *tarnv1.User) time.Duration {
	return max(time.Minute, cmp.Or(u.GetTtl().AsDuration(), min(defaultUserLife, u.GetExpiresAt().AsTime().Sub(u.GetCreatedAt().AsTime()))))
}
