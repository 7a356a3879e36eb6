package gate

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"tarn/controlplane/identity"
	"tarn/controlplane/policy"
	"tarn/raftfsm"
)

const (
	authorizationHeader = "Authorization"
	bearer              = "Bearer "
)

var (
	errRevoked       = errors.New("this identity was revoked")
	errUserToken     = errors.New("user token refused: it is wrong, expired or revoked")
	errTwoIdentities = errors.New("a request has either a client certificate or a user token")
)

// byToken authenticates the caller by the bearer token in the header, which the cluster or Keystone
// issued. Without a token it returns who unchanged, that is, anonymous.
func (i *identify) byToken(ctx context.Context, v *raftfsm.View, who Caller, header http.Header, now time.Time) (Caller, error) {
	text := header.Get(authorizationHeader)
	if text == "" {
		return who, nil
	}
	scheme, secret, _ := strings.Cut(text, " ")
	if secret = strings.TrimSpace(secret); !strings.EqualFold(scheme+" ", bearer) || len(header.Values(authorizationHeader)) != 1 {
		return who, errUserToken
	}
	token, err := identity.ParseUserToken(secret)
	if err != nil && i.keystone != nil {
		return i.byKeystone(ctx, v, who, secret)
	}
	if err != nil {
		return who, errUserToken
	}
	u, ok := v.UserByToken(token.Hash())
	if !ok || u.GetRevokedAt() != nil || !now.Before(u.GetExpiresAt().AsTime()) {
		return who, errUserToken
	}
	who.Name, who.formerName, who.Ends = u.GetName(), u.GetFormerName(), u.GetExpiresAt().AsTime()
	who.Identity = identity.Identity{Cluster: token.Cluster, ID: u.GetId(), Project: u.GetProjectId()}
	return who.inRole(u.GetRole())
}

// inRole returns the caller with the rights of the given policy role.
func (c Caller) inRole(role string) (Caller, error) {
	switch role {
	case policy.RoleOperator:
		c.Identity.Role = identity.RoleOperator
	case policy.RoleMember, policy.RoleReader:
		c.Identity.Role, c.Identity.ProjectRole = identity.RoleClient, role
	default:
		return c, errUserToken
	}
	c.Grant = grantOf(c.Identity)
	return c, nil
}
