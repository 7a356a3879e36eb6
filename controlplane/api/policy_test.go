package api_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/controlplane/policy"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// generous gives people everything that they can be given at all.
func generous() string {
	var b strings.Builder
	for _, a := range gate.Actions() {
		rule := "@"
		if !slices.Contains(a.Ceiling, policy.RoleMember) {
			rule = "role:operator"
		}
		fmt.Fprintf(&b, "%q: %q\n", a.Name, rule)
	}
	return b.String()
}

// TestNoPolicyGivesMachinesMore tries the whole matrix of roles and methods again under
// the most generous policy there can be: machines get nothing by it, and what concerns
// the whole cluster stays with operators.
func TestNoPolicyGivesMachinesMore(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.SetPolicy(generous())
	for role, conf := range map[string]http.Client{
		"agent":   *apitest.HTTPClient(t, s.TLS(identity.Subject{Role: identity.RoleAgent})),
		"control": *apitest.HTTPClient(t, s.TLS(identity.Subject{Role: identity.RoleControl})),
		"reader":  *apitest.HTTPClient(t, s.TLS(identity.Subject{Role: identity.RoleClient, Project: "blue", ProjectRole: identity.ProjectReader})),
	} {
		for _, m := range methods(t) {
			got := post(t, &conf, s.Addr, procedure(m), dynamicpb.NewMessage(m.Input()))
			may := slices.Contains(allowed(m), role)
			if role == "reader" && m.Name() != "GetScrapeTarget" { // it has no action
				service := string(m.Parent().Name())
				shared := !slices.Contains([]string{"OperatorService", "HostService", "AgentService", "NotificationService"}, service) &&
					!strings.Contains(string(m.Name()), "anage") && !(service == "ShareTypeService" && !strings.HasPrefix(string(m.Name()), "Get") && !strings.HasPrefix(string(m.Name()), "List"))
				may = may || shared && !wiring(m) && m.Name() != "UpdateQuota" && m.Name() != "ResetQuota" && m.Name() != "ReplicateDataset" && m.Name() != "SetReplicaOffsite" && m.Name() != "RecoverReplica" && m.Name() != "RecoverShares" && m.Name() != "CheckRecovery" && m.Name() != "MendReplica" &&
					m.Name() != "VerifyReplica" && m.Name() != "GetVerification" && !strings.Contains(string(m.Name()), "UnknownReplica")
			}
			if refused := strings.Contains(got.message, "may not call"); refused == may {
				t.Errorf("%s as %s: %s %s", m.FullName(), role, got.code, got.message)
			}
		}
	}
}

// TestPolicyDecidesWhoFailsOver walks through the actions of Manila's policy that matter
// most, closed and opened.
func TestPolicyDecidesWhoFailsOver(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue := s.Operator(), s.Member("blue")
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	share := s.AddShare(blue, s.AddShareType(op, "gold"), "docs")
	r, err := blue.Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	calls := map[string]func(c *client.Client) error{
		"share_replica:promote": func(c *client.Client) error {
			return second(c.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: r.GetId()}))
		},
		"share_replica:resync": func(c *client.Client) error {
			return second(c.Replicas.ResyncReplica(t.Context(), &tarnv1.GetRequest{Id: r.GetId()}))
		},
		"share_replica:reset_replica_state": func(c *client.Client) error {
			return second(c.Replicas.ResetReplicaState(t.Context(), &tarnv1.ResetReplicaStateRequest{Id: r.GetId(), ReplicaState: tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC}))
		},
		"share_replica:reset_status": func(c *client.Client) error {
			return second(c.Replicas.ResetReplicaStatus(t.Context(), &tarnv1.ResetStatusRequest{Id: r.GetId(), Status: tarnv1.Status_STATUS_ERROR}))
		},
		"share_replica:force_delete": func(c *client.Client) error {
			return second(c.Replicas.DeleteReplica(t.Context(), &tarnv1.DeleteReplicaRequest{Id: r.GetId(), Force: true}))
		},
		"divergent_copy:purge": func(c *client.Client) error {
			return second(c.Replicas.PurgeDivergentCopy(t.Context(), &tarnv1.PurgeDivergentCopyRequest{Guid: 7, Reason: "r"}))
		},
	}
	for action, call := range calls {
		s.SetPolicy(fmt.Sprintf("%q: \"!\"\n", action))
		wantCode(t, call(op), connect.CodePermissionDenied)
		wantCode(t, call(blue), connect.CodePermissionDenied)
		s.SetPolicy(fmt.Sprintf("%q: \"role:member and project:blue\"\n", action))
		if err := call(s.Member("red")); connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s by another project: %v", action, err)
		}
	}
	// Opened, the calls get through to the handlers.
	s.SetPolicy(generous())
	for action, call := range calls {
		if err := call(blue); connect.CodeOf(err) == connect.CodePermissionDenied {
			t.Errorf("%s stays closed: %v", action, err)
		}
	}
}

// TestGenerousPolicyKeepsProjectsApart probes every method that takes an id, those for
// operators included, with another project's ids while the policy allows it all.
func TestGenerousPolicyKeepsProjectsApart(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue, red := s.Operator(), s.Member("blue"), s.Member("red")
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	ids := s.projectRecords(op, blue)
	s.SetPolicy(generous())
	before := s.Log.Proposals()
	const none = "7f2c8a4e-0f0c-4f5e-9d3a-00000000dead"
	calls := idCalls(t.Context(), red)
	maps.Copy(calls, operatorCalls(t.Context(), red))
	for name, call := range calls {
		foreign, absent := call(ids[name.kind]), call(none)
		if connect.CodeOf(foreign) != connect.CodeNotFound || connect.CodeOf(absent) != connect.CodeNotFound ||
			strings.ReplaceAll(foreign.Error(), ids[name.kind], none) != absent.Error() {
			t.Errorf("%s: foreign %v, absent %v", name.method, foreign, absent)
		}
	}
	if s.Log.Proposals() != before {
		t.Error("a request about another project's record reached the log")
	}
	lists(t, red, ids["share"])
}

func TestReasonIsRequiredWhereThePolicySaysSo(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.AddHost("one", "az1")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	s.SetPolicy("\"share:delete\": {reason: required}\n")
	_, err := op.Shares.DeleteShare(t.Context(), &tarnv1.DeleteShareRequest{Id: share.GetId()})
	if connect.CodeOf(err) != connect.CodeInvalidArgument || !strings.Contains(err.Error(), "justified") {
		t.Errorf("without: %v", err)
	}
	why, err := client.New(client.Config{Addresses: []string{s.Addr}, TLS: s.TLS(apitest.OperatorSubject()), Reason: "the team has left"})
	if err != nil {
		t.Fatal(err)
	}
	defer why.Close()
	s.Auditor.Take()
	if _, err := why.Shares.DeleteShare(t.Context(), &tarnv1.DeleteShareRequest{Id: share.GetId()}); err != nil {
		t.Errorf("with: %v", err)
	}
	if got := s.Auditor.Take(); len(got) != 1 || got[0].Reason != "the team has left" {
		t.Errorf("intent: %+v", got)
	}
}

// TestUserTokens makes users of each role, uses, revokes and outlives them.
func TestUserTokens(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.AddHost("one", "az1")
	share := s.AddShare(s.Member("blue"), s.AddShareType(op, "gold"), "docs")
	create := func(req *tarnv1.CreateUserRequest) *tarnv1.CreateUserResponse {
		t.Helper()
		made, err := op.Operator.CreateUser(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	reader := create(&tarnv1.CreateUserRequest{Name: "rita", Role: "reader", ProjectId: "blue"})
	member := create(&tarnv1.CreateUserRequest{Name: "max", Role: "member", ProjectId: "blue"})
	admin := create(&tarnv1.CreateUserRequest{Name: "olga", Role: "operator"})
	other := create(&tarnv1.CreateUserRequest{Name: "fred", Role: "member", ProjectId: "red"})

	del := func(c *client.Client) error {
		return second(c.Shares.DeleteShare(t.Context(), &tarnv1.DeleteShareRequest{Id: share.GetId()}))
	}
	get := func(c *client.Client) error {
		return second(c.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()}))
	}
	if err := get(s.withToken(reader.GetToken())); err != nil {
		t.Errorf("reader: %v", err)
	}
	wantCode(t, del(s.withToken(reader.GetToken())), connect.CodePermissionDenied)
	wantCode(t, get(s.withToken(other.GetToken())), connect.CodeNotFound)
	if err := second(s.withToken(admin.GetToken()).Hosts.ListHosts(t.Context(), &tarnv1.ListHostsRequest{})); err != nil {
		t.Errorf("operator: %v", err)
	}
	s.Auditor.Take()
	if err := del(s.withToken(member.GetToken())); err != nil {
		t.Errorf("member: %v", err)
	}
	if got := s.Auditor.Take(); len(got) != 1 || got[0].Actor != "user:max/"+member.GetUser().GetId() {
		t.Errorf("audited as %+v", got)
	}
	csr, _, err := identity.NewCSR()
	if err != nil {
		t.Fatal(err)
	}
	wantCode(t, second(s.withToken(admin.GetToken()).Join.Renew(t.Context(), &tarnv1.RenewRequest{Csr: csr})), connect.CodePermissionDenied)
	wantCode(t, second(op.Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "max", Role: "operator"})), connect.CodeAlreadyExists)

	// Only hashes are kept, and no answer shows one.
	all, err := op.Operator.ListUsers(t.Context(), &tarnv1.ListUsersRequest{})
	if err != nil || len(all.GetUsers()) != 4 {
		t.Fatal(all, err)
	}
	for _, made := range []*tarnv1.CreateUserResponse{reader, member, admin, other} {
		token, err := identity.ParseUserToken(made.GetToken())
		if err != nil || strings.Contains(all.String(), token.Hash()) || strings.Contains(all.String(), made.GetToken()) {
			t.Errorf("the list shows a token or its hash, %v", err)
		}
	}

	// Revoked by name; the name is given again by a word, the token is not.
	if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: "rita", Reason: "left"}); err != nil {
		t.Fatal(err)
	}
	wantCode(t, get(s.withToken(reader.GetToken())), connect.CodeUnauthenticated)
	again := &tarnv1.CreateUserRequest{Name: "rita", Role: "reader", ProjectId: "blue"}
	wantCode(t, second(op.Operator.CreateUser(t.Context(), again)), connect.CodeAlreadyExists)
	again.FormerName = true
	create(again)
	wantCode(t, get(s.withToken(reader.GetToken())), connect.CodeUnauthenticated)
	wantCode(t, second(s.withToken(admin.GetToken()).Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: "olga", Reason: "x"})), connect.CodeFailedPrecondition)
}

func TestUserTokenEnds(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for left, want := range map[time.Duration]bool{-time.Second: false, time.Hour: true} {
		token, err := identity.NewUserToken("test", s.CA.Hash())
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.Log.Propose(t.Context(), &raftv1.Command{Verb: &raftv1.Command_PutUser{PutUser: &raftv1.PutUser{
			User:      &tarnv1.User{Id: left.String(), Name: left.String(), Role: "operator", ExpiresAt: timestamppb.New(time.Now().Add(left))},
			TokenHash: token.Hash(),
		}}})
		if err != nil {
			t.Fatal(err)
		}
		err = second(s.withToken(token.Reveal()).Hosts.ListHosts(t.Context(), &tarnv1.ListHostsRequest{}))
		if (err == nil) != want || err != nil && connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("%s before its end: %v", left, err)
		}
	}
}

// TestRevokedCertificates: whoever was revoked gets no further with a certificate that
// is still valid, and cannot renew it; an agent loses its lease with it.
func TestRevokedCertificates(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	for _, subject := range []identity.Subject{apitest.MemberSubject("blue"), {Role: identity.RoleAgent}, apitest.OperatorSubject()} {
		subject.ID = "7f2c8a4e-0f0c-4f5e-9d3a-0000000000" + fmt.Sprintf("%02x", len(subject.Role))
		c := s.Client(s.TLS(subject))
		if _, err := c.Operator.GetStatus(t.Context(), &tarnv1.GetStatusRequest{}); err != nil {
			t.Fatal(err)
		}
		if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: subject.ID, Reason: "stolen"}); err != nil {
			t.Fatal(err)
		}
		// Over the connection that is open, and over a new one.
		for _, c := range []*client.Client{c, s.Client(s.TLS(subject))} {
			wantCode(t, second(c.Operator.GetStatus(t.Context(), &tarnv1.GetStatusRequest{})), connect.CodeUnauthenticated)
			csr, _, err := identity.NewCSR()
			if err != nil {
				t.Fatal(err)
			}
			wantCode(t, second(c.Join.Renew(t.Context(), &tarnv1.RenewRequest{Csr: csr})), connect.CodeUnauthenticated)
		}
	}
	wantCode(t, second(op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: "nobody", Reason: "x"})), connect.CodeNotFound)
}

// TestHostsHearOfRevocations: with their registration, and with the next report when there
// are others; what a host has is not told again.
func TestHostsHearOfRevocations(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	id := uuid.NewString()
	cl := s.Client(s.TLS(identity.Subject{Role: identity.RoleAgent, ID: id}))
	h := apitest.HostRecord(id, "h", "z")
	register := func() *tarnv1.Revocations {
		t.Helper()
		res, err := cl.Agent.Register(t.Context(), &tarnv1.RegisterRequest{Host: h})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetRevocations()
	}
	sequence := uint64(0)
	report := func(digest []byte) *tarnv1.Revocations {
		t.Helper()
		sequence++
		res, err := cl.Agent.Report(t.Context(), &tarnv1.ReportRequest{HostId: id, SessionId: h.GetSessionId(), Sequence: sequence, RevocationsDigest: digest})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetRevocations()
	}
	none := register()
	if len(none.GetIds()) != 0 || len(none.GetDigest()) == 0 || report(nil) == nil || report(none.GetDigest()) != nil {
		t.Errorf("nobody is revoked: %v", none)
	}
	thief := uuid.NewString()
	if _, err := op.Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "ann", Role: "operator"}); err != nil {
		t.Fatal(err)
	}
	if _, err := op.Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: thief, Reason: "stolen"}); err != nil {
		t.Fatal(err)
	}
	said := report(none.GetDigest())
	if !slices.Equal(said.GetIds(), []string{thief}) || report(said.GetDigest()) != nil || !proto.Equal(register(), said) {
		t.Errorf("one is revoked: %v, registering tells %v", said, register())
	}
}

// TestTokensThatAreNone are refused alike, whatever is wrong with them.
func TestTokensThatAreNone(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	forged, err := identity.NewUserToken("test", s.CA.Hash())
	if err != nil {
		t.Fatal(err)
	}
	joining, err := s.Operator().Operator.CreateJoinToken(t.Context(), &tarnv1.CreateJoinTokenRequest{Role: "agent"})
	if err != nil {
		t.Fatal(err)
	}
	const path = "/tarn.v1.ShareService/ListShares"
	for name, header := range map[string][]string{
		"forged":     {"Bearer " + forged.Reveal()},
		"join token": {"Bearer " + joining.GetToken()},
		"basic":      {"Basic YTpi"},
		"empty":      {"Bearer "},
		"two":        {"Bearer " + forged.Reveal(), "Bearer " + forged.Reveal()},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+s.Addr+path, strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header["Authorization"] = header
		req.Header.Set("Content-Type", "application/json")
		res, err := apitest.HTTPClient(t, s.AnonymousTLS()).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s: %s", name, res.Status)
		}
	}
	// A certificate and a token at once leave it open who asks.
	both, err := client.New(client.Config{Addresses: []string{s.Addr}, TLS: s.TLS(apitest.OperatorSubject()), Token: forged.Reveal()})
	if err != nil {
		t.Fatal(err)
	}
	defer both.Close()
	wantCode(t, second(both.Shares.ListShares(t.Context(), &tarnv1.ListSharesRequest{})), connect.CodeUnauthenticated)
}

// withToken is a client that has nothing but a user token.
func (s *server) withToken(text string) *client.Client {
	s.T.Helper()
	token, err := identity.ParseUserToken(text)
	if err != nil {
		s.T.Fatal(err)
	}
	c, err := client.New(client.Config{Addresses: []string{s.Addr}, TLS: token.ClientConfig(), Token: text})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(c.Close)
	return c
}

// TestNewTokenAtAFollower: a node that is behind does not call a token wrong that the
// leader has just made. It names the leader.
func TestNewTokenAtAFollower(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	token, err := identity.NewUserToken("test", s.CA.Hash())
	if err != nil {
		t.Fatal(err)
	}
	ask := func() *http.Response {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+s.Addr+"/tarn.v1.ShareService/ListShares", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Authorization", "Bearer "+token.Reveal())
		res, err := apitest.HTTPClient(t, s.AnonymousTLS()).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { res.Body.Close() })
		return res
	}
	if res := ask(); res.StatusCode != http.StatusUnauthorized || res.Header.Get("Tarn-Leader") != "" {
		t.Errorf("at the leader: %s, %v", res.Status, res.Header)
	}
	s.Deposed.Store(true)
	if res := ask(); res.StatusCode == http.StatusUnauthorized || res.Header.Get("Tarn-Leader") != apitest.LeaderAddr {
		t.Errorf("at a follower: %s, %v", res.Status, res.Header)
	}
}

// TestSoftDeletionNeedsTheRightToDelete: it ends in the deletion of all that the share has.
func TestSoftDeletionNeedsTheRightToDelete(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	blue := s.Member("blue")
	s.AddHost("one", "az1")
	req := &tarnv1.SoftDeleteShareRequest{Id: s.AddShare(blue, s.AddShareType(s.Operator(), "gold"), "docs").GetId()}
	for _, action := range []string{"share:delete", "share_replica:delete", "share_snapshot:delete"} {
		s.SetPolicy(fmt.Sprintf("%q: \"role:operator\"\n", action))
		wantCode(t, second(blue.Shares.SoftDeleteShare(t.Context(), req)), connect.CodePermissionDenied)
	}
}
