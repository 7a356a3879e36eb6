package controlplane_test

import (
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"

	"tarn/controlplane"
	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// asked is a node that is asked with a token or a certificate, by a program that knows no leader.
type asked struct {
	t     *testing.T
	addr  string
	token string // empty with a certificate
	web   *http.Client
}

func (a asked) post(method, body string, header ...string) (int, http.Header, string) {
	a.t.Helper()
	req, err := http.NewRequestWithContext(a.t.Context(), http.MethodPost, "https://"+a.addr+"/tarn.v1."+method, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	if a.token != "" {
		req.Header.Set("Authorization", "Bearer "+a.token)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	res, err := a.web.Do(req)
	if err != nil {
		a.t.Fatal(err)
	}
	defer res.Body.Close() //nolint:errcheck // was read
	text, err := io.ReadAll(res.Body)
	if err != nil {
		a.t.Fatal(err)
	}
	return res.StatusCode, res.Header, string(text)
}

// TestAnyNodeAnswersTokens: a follower passes requests with a token on to the leader, where
// they have the rights of that token and no others.
func TestAnyNodeAnswersTokens(t *testing.T) {
	h := newHarness(t, 3)
	leader := h.leader()
	follower := h.follower()
	made, err := h.operator().Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "ann", Role: "member", ProjectId: "blue"})
	if err != nil {
		t.Fatal(err)
	}
	token, err := identity.ParseUserToken(made.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: token.ClientConfig(), ForceAttemptHTTP2: true}}
	t.Cleanup(web.CloseIdleConnections)
	a := asked{t, follower.cfg.Advertise, made.GetToken(), web}

	if code, _, text := a.post("ShareService/ListShares", "{}"); code != http.StatusOK {
		t.Errorf("list: %d %s", code, text)
	}
	if code, _, text := a.post("HostService/ListHosts", "{}"); code != http.StatusForbidden || !strings.Contains(text, "member") {
		t.Errorf("a member lists hosts: %d %s", code, text)
	}
	if code, _, text := a.post("OperatorService/Hello", "{}"); code != http.StatusForbidden {
		t.Errorf("a member says what control-plane nodes say: %d %s", code, text)
	}
	// Who finds the leader without help is told where it is.
	if code, header, text := a.post("ShareService/ListShares", "{}", client.DirectHeader, "yes"); code == http.StatusOK || header.Get("Tarn-Leader") != leader.cfg.Advertise {
		t.Errorf("direct: %d %v %s", code, header, text)
	}
	grpc := tarnv1connect.NewShareServiceClient(web, "https://"+a.addr, connect.WithGRPC())
	ctx, call := connect.NewClientContext(t.Context())
	call.RequestHeader().Set("Authorization", "Bearer "+a.token)
	if _, err := grpc.ListShares(ctx, &tarnv1.ListSharesRequest{}); err != nil {
		t.Errorf("gRPC: %v", err)
	}
	if _, err := grpc.GetShare(ctx, &tarnv1.GetRequest{Id: "none"}); connect.CodeOf(err) != connect.CodeInvalidArgument && connect.CodeOf(err) != connect.CodeNotFound {
		t.Errorf("gRPC, an error: %v", err)
	}
	a.refusesStrangers()
	leader.cancel()
	a.survives(h)
}

func (a asked) refusesStrangers() {
	a.t.Helper()
	a.token = a.token[:len(a.token)-4] + "AAAA"
	if code, _, text := a.post("ShareService/ListShares", "{}"); code != http.StatusUnauthorized {
		a.t.Errorf("a wrong token: %d %s", code, text)
	}
}

// survives asks while the leader goes: the answer is one, or says to repeat the request.
func (a asked) survives(h *harness) {
	a.t.Helper()
	h.await("an answer of the next leader", func() bool {
		code, header, text := a.post("ShareService/ListShares", "{}")
		if code != http.StatusOK && code != http.StatusServiceUnavailable {
			a.t.Errorf("while the leader changes: %d %v %s", code, header, text)
		}
		return code == http.StatusOK
	})
}

// follower is one that knows the leader.
func (h *harness) follower() (found *runningNode) {
	h.t.Helper()
	h.await("a follower that knows the leader", func() bool {
		for _, n := range h.nodes {
			if _, addr, _ := n.Consensus().Leader(); addr != "" && !n.Consensus().IsLeader() {
				found = n
			}
		}
		return found != nil
	})
	return found
}

// asks gives a certificate, and a program that shows it to node.
func (h *harness) asks(t *testing.T, node *runningNode, s identity.Subject) (a asked, cert string) {
	t.Helper()
	if s.ID == "" {
		s.ID = uuid.NewString()
	}
	dir := t.TempDir()
	h.issue(dir, s)
	material, err := identity.LoadMaterial(dir)
	if err != nil {
		t.Fatal(err)
	}
	conf := material.ClientConfig(identity.RoleControl)
	shown, err := conf.GetClientCertificate(nil)
	if err != nil {
		t.Fatal(err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, ForceAttemptHTTP2: true}}
	t.Cleanup(web.CloseIdleConnections)
	return asked{t: t, addr: node.cfg.Advertise, web: web}, base64.StdEncoding.EncodeToString(shown.Certificate[0])
}

var (
	anOperator = identity.Subject{Role: identity.RoleOperator}
	aMember    = identity.Subject{Role: identity.RoleClient, Project: "blue", ProjectRole: identity.ProjectMember}
)

// TestAnyNodeAnswersCertificates: a request with a certificate has the rights of its owner on
// each node, and the leader's audit file names the node that passed it on.
func TestAnyNodeAnswersCertificates(t *testing.T) {
	h := newHarness(t, 3)
	leader, follower := h.leader(), h.follower()
	op, operatorCert := h.asks(t, follower, anOperator)
	if code, _, text := op.post("ShareTypeService/CreateShareType", `{"id":"0190b7a2-0000-7000-8000-000000000001","name":"gold","extraSpecs":{"driver_handles_share_servers":"false"}}`); code != http.StatusOK {
		t.Fatalf("create: %d %s", code, text)
	}
	if code, _, text := op.post("ShareTypeService/DeleteShareType", `{"id":"0190b7a2-0000-7000-8000-000000000001"}`); code != http.StatusOK {
		t.Errorf("delete: %d %s", code, text)
	}
	if files, err := filepath.Glob(controlplane.AuditDir(leader.cfg.DataDir) + "/*"); err != nil || !contain(t, files, `"via":"spiffe://test/control/`+follower.ID()) {
		t.Errorf("the audit file does not name the follower: %v, %v", files, err)
	}
	for _, node := range []*runningNode{leader, follower} {
		member, _ := h.asks(t, node, aMember)
		if code, _, text := member.post("ShareService/ListShares", "{}"); code != http.StatusOK {
			t.Errorf("list: %d %s", code, text)
		}
		for _, forged := range [][]string{nil, {"Tarn-Relayed", "1.2.3.4:5", "Tarn-Relayed-Certificate", operatorCert}} {
			if code, _, text := member.post("HostService/ListHosts", "{}", forged...); code != http.StatusForbidden || !strings.Contains(text, "member") {
				t.Errorf("a member lists hosts, headers %v: %d %s", forged, code, text)
			}
		}
	}
	leader.cancel()
	if code, _, text := op.post("ShareTypeService/ListShareTypes", `{"consistency":"CONSISTENCY_STALE"}`); code != http.StatusOK && code != http.StatusServiceUnavailable {
		t.Errorf("a list that may be old: %d %s", code, text)
	}
	h.await("the next leader", func() bool {
		code, header, text := op.post("HostService/ListHosts", "{}")
		if code != http.StatusOK && (code != http.StatusServiceUnavailable || header.Get("Retry-After") == "") {
			t.Errorf("while the leader changes: %d %s", code, text)
		}
		return code == http.StatusOK
	})
}

func contain(t *testing.T, files []string, text string) bool {
	t.Helper()
	for _, f := range files {
		if b, err := os.ReadFile(f); err == nil && strings.Contains(string(b), text) {
			return true
		}
	}
	return false
}

// TestNodesLendNoRights: what a control-plane node passes on has the rights of a person whose
// certificate is good, or none.
func TestNodesLendNoRights(t *testing.T) {
	h := newHarness(t, 1)
	leader := h.leader()
	node, _ := h.asks(t, leader, identity.Subject{Role: identity.RoleControl})
	_, member := h.asks(t, leader, aMember)
	_, host := h.asks(t, leader, identity.Subject{Role: identity.RoleAgent})
	_, control := h.asks(t, leader, identity.Subject{Role: identity.RoleControl})
	gone := anOperator
	gone.ID = uuid.NewString()
	_, revoked := h.asks(t, leader, gone)
	if _, err := h.operator().Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: gone.ID, Reason: "left"}); err != nil {
		t.Fatal(err)
	}
	others := newHarness(t, 1)
	_, foreign := others.asks(t, others.leader(), anOperator)
	for name, c := range map[string]struct {
		cert string
		want int
	}{
		"no certificate and no token":    {"", http.StatusUnauthorized},
		"a member's":                     {member, http.StatusForbidden},
		"a host's":                       {host, http.StatusUnauthorized},
		"a control-plane node's":         {control, http.StatusUnauthorized},
		"a revoked operator's":           {revoked, http.StatusUnauthorized},
		"another cluster's operator's":   {foreign, http.StatusUnauthorized},
		"no certificate, but other text": {"!", http.StatusUnauthorized},
	} {
		if code, _, text := node.post("HostService/ListHosts", "{}", "Tarn-Relayed", "1.2.3.4:5", "Tarn-Relayed-Certificate", c.cert); code != c.want {
			t.Errorf("%s: %d %s, want %d", name, code, text, c.want)
		}
	}
	files, err := filepath.Glob(controlplane.AuditDir(leader.cfg.DataDir) + "/refused/*")
	if err != nil || !contain(t, files, `"remote":"1.2.3.4:5","via"`) || contain(t, files, `"remote":"127.`) {
		t.Errorf("the audit file has a node's address for a caller's: %v, %v", files, err)
	}
}

// A restarted node knows no record until a leader tells it how much of its log is committed.
func TestNodeThatHasNotAppliedItsLogAsksForARepetition(t *testing.T) {
	h := newHarness(t, 2)
	h.raised()
	made, err := h.operator().Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "ann", Role: "operator"})
	if err != nil {
		t.Fatal(err)
	}
	stopped := h.nodes
	h.nodes = nil
	for _, n := range stopped {
		n.stop(t)
	}
	start := func(n *runningNode) {
		cfg := n.cfg
		again, err := net.Listen("tcp", cfg.Listen)
		if err != nil {
			t.Fatal(err)
		}
		cfg.Socket, cfg.AdminSocket = again, testenv.Listen(t)
		h.start(cfg)
	}
	start(stopped[0])

	token, err := identity.ParseUserToken(made.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	h.issue(dir, identity.Subject{Role: identity.RoleOperator, ID: uuid.NewString()})
	material, err := identity.LoadMaterial(dir)
	if err != nil {
		t.Fatal(err)
	}
	addr := stopped[0].cfg.Advertise
	byToken := asked{t, addr, made.GetToken(), apitest.HTTPClient(t, token.ClientConfig())}
	byCertificate := asked{t, addr, "", apitest.HTTPClient(t, material.ClientConfig(identity.RoleControl))}
	const stale = `{"consistency": "CONSISTENCY_STALE"}`
	for _, a := range []asked{byToken, byCertificate} {
		for _, body := range []string{"{}", stale} {
			if code, header, text := a.post("ShareService/ListShares", body); code != http.StatusServiceUnavailable || header.Get("Retry-After") == "" {
				t.Errorf("%s: %d %v %s", body, code, header, text)
			}
		}
	}
	h.await("a status that says why", func() bool {
		code, _, text := byCertificate.post("OperatorService/GetStatus", stale)
		return code == http.StatusOK && strings.Contains(text, "NO_LEADER") && strings.Contains(text, "logNotApplied")
	})
	// The client gives up long before its patience ends.
	_, err = h.operator().Shares.ListShares(t.Context(), &tarnv1.ListSharesRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	if !client.IsLogNotApplied(err) {
		t.Errorf("the client's stale read: %v", err)
	}

	start(stopped[1])
	byToken.survives(h)
	h.await("its own answer", func() bool { return h.nodes[0].Consensus().HasAppliedLog() })
	h.nodes[1].stop(t)
	if code, _, text := byCertificate.post("ShareService/ListShares", stale); code != http.StatusOK {
		t.Errorf("with its log applied, and without a leader: %d %s", code, text)
	}
}
