package api_test

import (
	"crypto/x509"
	"encoding/pem"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"

	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestNobodyJoinsAsSomebodyElse: whoever has a token chooses an id, and not that of a host,
// of a control node, of a user, or of whom was revoked. The token is not spent on it.
func TestNobodyJoinsAsSomebodyElse(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	host := s.AddHost("one", "az1")
	user, err := op.Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "ann", Role: "reader", ProjectId: "blue"})
	if err != nil {
		t.Fatal(err)
	}
	gone := uuid.NewString()
	if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: gone, Reason: "left"}); err != nil {
		t.Fatal(err)
	}
	nodes, err := op.Operator.ListRaftServers(t.Context(), &tarnv1.ListRaftServersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	join := s.joiner(&tarnv1.CreateJoinTokenRequest{Role: "agent"})
	for _, id := range []string{user.GetUser().GetId(), gone, host, nodes.GetServers()[0].GetId()} {
		wantCode(t, second(join(id)), connect.CodeFailedPrecondition)
	}
	new := uuid.NewString()
	if res, err := join(new); err != nil || certified(t, res).ID != new {
		t.Errorf("a new host: %v", err)
	}
}

// TestReturningHostNeedsATokenOfItsOwn: a host that is installed anew gets its identity back
// by a token that names it, which is good for no other.
func TestReturningHostNeedsATokenOfItsOwn(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	host := s.AddHost("one", "az1")
	join := s.joiner(&tarnv1.CreateJoinTokenRequest{Role: "agent", NodeId: "one"})
	for range 2 { // the first answer may have been lost
		res, err := join(uuid.NewString())
		if err != nil {
			t.Fatal(err)
		}
		if who := certified(t, res); who.ID != host || who.Role != identity.RoleAgent {
			t.Errorf("joined as %+v, want host %s", who, host)
		}
	}
	list, err := op.Operator.ListJoinTokens(t.Context(), &tarnv1.ListJoinTokensRequest{})
	if err != nil || len(list.GetJoinTokens()) != 1 || list.GetJoinTokens()[0].GetNodeId() != host {
		t.Errorf("tokens %v, %v", list, err)
	}
	for _, bad := range []*tarnv1.CreateJoinTokenRequest{{Role: "agent", NodeId: "two"}, {Role: "control", NodeId: host}} {
		wantCode(t, second(op.Operator.CreateJoinToken(t.Context(), bad)), connect.CodeNotFound)
	}
	if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: host, Reason: "stolen"}); err != nil {
		t.Fatal(err)
	}
	wantCode(t, second(op.Operator.CreateJoinToken(t.Context(), &tarnv1.CreateJoinTokenRequest{Role: "agent", NodeId: host})), connect.CodeFailedPrecondition)
	wantCode(t, second(join(host)), connect.CodeFailedPrecondition)
}

// joiner joins by a new token, each time with the same key.
func (s *server) joiner(req *tarnv1.CreateJoinTokenRequest) func(id string) (*tarnv1.JoinResponse, error) {
	s.T.Helper()
	made, err := s.Operator().Operator.CreateJoinToken(s.T.Context(), req)
	if err != nil {
		s.T.Fatal(err)
	}
	token, err := identity.ParseToken(made.GetToken())
	if err != nil {
		s.T.Fatal(err)
	}
	csr, _, err := identity.NewCSR()
	if err != nil {
		s.T.Fatal(err)
	}
	newcomer := s.Client(token.ClientConfig()).Join
	return func(id string) (*tarnv1.JoinResponse, error) {
		return newcomer.Join(s.T.Context(), &tarnv1.JoinRequest{Token: made.GetToken(), NodeId: id, Csr: csr})
	}
}

// certified is whose certificate an answer has.
func certified(t *testing.T, res *tarnv1.JoinResponse) identity.Identity {
	t.Helper()
	block, _ := pem.Decode(res.GetCertificate())
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	who, err := identity.FromCertificate(cert)
	if err != nil {
		t.Fatal(err)
	}
	return who
}

// TestPeopleDoNotChooseTheirIDs: nobody knows whose certificates there are, so that a
// person's is made by the cluster, the same for a repetition.
func TestPeopleDoNotChooseTheirIDs(t *testing.T) {
	t.Parallel()
	join := newServer(t).joiner(&tarnv1.CreateJoinTokenRequest{Role: "client", ProjectId: "blue", ProjectRole: "member"})
	victim, got := uuid.NewString(), map[string]bool{}
	for _, asked := range []string{victim, uuid.NewString()} {
		res, err := join(asked)
		if err != nil {
			t.Fatal(err)
		}
		got[certified(t, res).ID] = true
	}
	if len(got) != 1 || got[victim] {
		t.Errorf("joined as %v, %s was asked for", got, victim)
	}
}
