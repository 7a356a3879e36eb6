package api

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"net"
	"slices"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// joins is JoinService.
type joins struct {
	*core
	// limit slows down the guessing of tokens. Their 256 bits make it hopeless anyway.
	limit *rate.Limiter
}

// Join implements tarnv1connect.JoinServiceHandler. The token is marked as used in the log before a
// certificate is signed, so that two nodes cannot both use it.
func (s *joins) Join(ctx context.Context, req *tarnv1.JoinRequest) (*tarnv1.JoinResponse, error) {
	if !s.limit.Allow() {
		return nil, connect.NewError(connect.CodeResourceExhausted, errors.New("too many attempts to join, wait a second"))
	}
	if s.Authority.CA == nil {
		return nil, gate.Refused(cause.Misconfigured, "", "this node has no key of the authority; ask one that has ca.key")
	}
	token, err := identity.ParseToken(req.GetToken())
	if err != nil {
		return nil, err
	}
	id := req.GetNodeId()
	if t, ok := s.State.View().JoinToken(token.Hash()); ok {
		// Check the id before the token is spent, but only for a caller with a real token.
		if id, err = s.identityFor(token, t, id); err != nil {
			return nil, err
		}
	}
	use := &raftv1.UseJoinToken{Hash: token.Hash(), NodeId: id, KeyHash: keyHash(req.GetCsr())}
	used, err := record[*raftv1.JoinToken](s.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_UseJoinToken{UseJoinToken: use}}))
	if refusal, ok := errors.AsType[*raftfsm.Error](err); ok && refusal.Code != raftfsm.Halted {
		// Use one error for wrong, expired and used tokens: the difference would help only an
		// attacker.
		return nil, identity.ErrToken
	}
	if err != nil {
		return nil, err
	}
	return s.admit(ctx, used, id, req.GetCsr())
}

// personID derives the id of a person who joins from the token, so that a retry gets the same id.
// People must not choose their id: holders of certificates are not recorded in the state, so a chosen
// id could be another person's.
func personID(token identity.Token) string {
	return uuid.NewSHA1(uuid.NameSpaceOID, []byte("tarn join token "+token.Hash())).String()
}

// isMachine reports whether role belongs to agents or control-plane nodes, which generate their ids
// before they join.
func isMachine(role identity.Role) bool {
	return role == identity.RoleAgent || role == identity.RoleControl
}

// identityFor returns the id that a token grants to a caller who requests id: the id that the token
// was made for, or else an unused one. A retry of the request that spent the token is accepted
// although its id may be in use by now.
func (s *joins) identityFor(token identity.Token, t *raftv1.JoinToken, id string) (string, error) {
	switch {
	case t.GetNodeId() != "":
		id = t.GetNodeId()
	case !isMachine(identity.Role(t.GetRole())) && identity.Role(t.GetRole()) != identity.RoleOffsite:
		id = personID(token)
	}
	if s.State.View().Revoked(id) {
		return "", gate.Refused(cause.Ended, "node_id", "was revoked, for good: join with a new one")
	}
	if id == t.GetNodeId() || id == t.GetUsedBy() {
		return id, nil
	}
	return id, s.checkUnusedID(id)
}

// checkUnusedID refuses an id that belongs to a user, host or control-plane node. Policy rules, limits
// and revocations go by id regardless of role, so a caller with such an id would take its owner's
// place.
func (s *joins) checkUnusedID(id string) error {
	v := s.State.View()
	_, host := v.Host(id)
	_, user := v.User(id)
	node, err := s.isMember(id)
	if err != nil {
		return err
	}
	if user || host || node {
		return gate.Refused(cause.Exists, "node_id", "is of another identity of this cluster: join with a new one; a machine that comes back needs a token of `tarn operator token create ROLE --returning NODE`")
	}
	return nil
}

// isMember reports whether id is a control-plane node in Raft's configuration.
func (c *core) isMember(id string) (bool, error) {
	servers, err := c.Cluster.Servers()
	return slices.ContainsFunc(servers, func(m consensus.Server) bool { return m.ID == id }), err
}

// admit signs a certificate with the role and project of the used token, and returns it with the
// secrets that this role needs.
func (s *joins) admit(ctx context.Context, used *raftv1.JoinToken, id string, csr []byte) (*tarnv1.JoinResponse, error) {
	role := identity.Role(used.GetRole())
	subject := identity.Subject{
		Role: role, ID: id, Project: used.GetProjectId(), ProjectRole: used.GetProjectRole(),
	}
	if isMachine(role) {
		subject.IPs = callerIP(ctx)
	}
	ca := s.Authority.CA
	cert, err := ca.IssueCSR(subject, csr)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.JoinResponse{
		Certificate: cert, Ca: ca.CertPEM(), ClusterId: ca.Cluster(), ControlAddresses: s.Authority.Addresses(),
	}
	if isMachine(role) {
		out.GossipKey, out.GossipKeyFile = s.Gossip.KeyFile()
	}
	if role == identity.RoleControl {
		out.CaKey, err = ca.KeyPEM()
	}
	return out, err
}

// Renew implements tarnv1connect.JoinServiceHandler. The new certificate has the identity of the
// caller's current one; any subject in the request is ignored.
func (s *joins) Renew(ctx context.Context, req *tarnv1.RenewRequest) (*tarnv1.RenewResponse, error) {
	if s.Authority.CA == nil {
		return nil, gate.Refused(cause.Misconfigured, "", "this node has no key of the authority; ask one that has ca.key")
	}
	if gate.From(ctx).Name != "" {
		return nil, gate.Denied("a user token is renewed by making another one")
	}
	who := gate.From(ctx).Identity
	subject := identity.Subject{Role: who.Role, ID: who.ID, Project: who.Project, ProjectRole: who.ProjectRole}
	if who.Role == identity.RoleAgent || who.Role == identity.RoleControl {
		subject.IPs = callerIP(ctx)
	}
	cert, err := s.Authority.CA.IssueCSR(subject.Continuing(gate.From(ctx).Certificate), req.GetCsr())
	if err != nil {
		return nil, err
	}
	return &tarnv1.RenewResponse{Certificate: cert, Ca: s.Authority.CA.CertPEM()}, nil
}

// keyHash returns the SHA-256, in hex, of the public key in a certificate request. Validation has
// already checked that the request parses.
func keyHash(csrDER []byte) string {
	csr, err := x509.ParseCertificateRequest(csrDER)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(csr.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// callerIP returns the address from which the request came. It goes into the certificate, so that
// standard HTTPS clients can verify the node under that address.
func callerIP(ctx context.Context) []net.IP {
	info, ok := connect.CallInfoForHandlerContext(ctx)
	if !ok {
		return nil
	}
	host, _, err := net.SplitHostPort(info.Peer().Addr)
	if err != nil {
		return nil
	}
	if ip := net.ParseIP(host); ip != nil {
		return []net.IP{ip}
	}
	return nil
}
