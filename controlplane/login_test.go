package controlplane_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack"
	"github.com/gophercloud/gophercloud/v2/openstack/identity/v3/projects"
	"github.com/gophercloud/gophercloud/v2/openstack/identity/v3/tokens"

	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// caller is a program that has an address and a user's token.
type caller struct {
	asked
	user *tarnv1.User
}

// caller makes a user, who asks node.
func (h *harness) caller(t *testing.T, node *runningNode, req *tarnv1.CreateUserRequest) caller {
	t.Helper()
	made, err := h.operator().Operator.CreateUser(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	token, err := identity.ParseUserToken(made.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: token.ClientConfig(), ForceAttemptHTTP2: true}}
	t.Cleanup(web.CloseIdleConnections)
	return caller{asked{t, node.cfg.Advertise, made.GetToken(), web}, made.GetUser()}
}

// login sends a body to the Identity API.
func (n caller) login(body string) (int, http.Header, string) {
	n.t.Helper()
	req, err := http.NewRequestWithContext(n.t.Context(), http.MethodPost, "https://"+n.addr+"/v3/auth/tokens", strings.NewReader(body))
	if err != nil {
		n.t.Fatal(err)
	}
	res, err := n.web.Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer res.Body.Close() //nolint:errcheck // was read
	text, err := io.ReadAll(res.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return res.StatusCode, res.Header, string(text)
}

// cloud logs in as programs in Go do.
func (n caller) cloud(o gophercloud.AuthOptions) (*gophercloud.ProviderClient, error) {
	n.t.Helper()
	o.IdentityEndpoint = "https://" + n.addr + "/v3"
	client, err := openstack.NewClient(o.IdentityEndpoint)
	if err != nil {
		n.t.Fatal(err)
	}
	client.HTTPClient = *n.web
	return client, openstack.Authenticate(n.t.Context(), client, o)
}

// sharesAt is where a client then looks for shares.
func (n caller) sharesAt(client *gophercloud.ProviderClient) string {
	n.t.Helper()
	shares, err := openstack.NewSharedFileSystemV2(client, gophercloud.EndpointOpts{Region: "RegionOne"})
	if err != nil {
		n.t.Fatal(err)
	}
	return shares.Endpoint
}

// TestPeopleLogIn: the token of a user is the password with which OpenStack's clients log in on
// any node, and what they get is that token.
func TestPeopleLogIn(t *testing.T) {
	h := newHarness(t, 3)
	h.leader()
	ann := h.caller(t, h.follower(), &tarnv1.CreateUserRequest{Name: "ann", Role: "member", ProjectId: "blue"})
	for name, o := range map[string]gophercloud.AuthOptions{
		"password":      {Username: "ann", Password: ann.token, DomainName: "Default", Scope: &gophercloud.AuthScope{ProjectName: "blue", DomainName: "Default"}},
		"ids":           {UserID: ann.user.GetId(), Password: ann.token, TenantID: "blue"},
		"without scope": {Username: "ann", Password: ann.token, DomainID: "default"},
		"credential":    {ApplicationCredentialID: "ann", ApplicationCredentialSecret: ann.token},
		"token":         {TokenID: ann.token, Scope: &gophercloud.AuthScope{ProjectID: "blue"}},
	} {
		client, err := ann.cloud(o)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if client.Token() != ann.token || ann.sharesAt(client) != "https://"+ann.addr+"/v2/" {
			t.Errorf("%s: other token, or shares at %s", name, ann.sharesAt(client))
		}
	}
	h.describesTokens(t, ann)

	olga := h.caller(t, h.leader(), &tarnv1.CreateUserRequest{Name: "olga", Role: "operator"})
	client, err := olga.cloud(gophercloud.AuthOptions{Username: "olga", Password: olga.token, DomainName: "Default", TenantName: "a b"})
	if err != nil {
		t.Fatal(err)
	}
	if at := olga.sharesAt(client); at != "https://"+olga.addr+"/v2/a%20b/" {
		t.Errorf("an operator chooses a project, and shares are at %s", at)
	}
	if _, err := h.operator().Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: "olga", Reason: "left"}); err != nil {
		t.Fatal(err)
	}
	olga.web.CloseIdleConnections() // the node cuts those of a revoked user at any moment
	if _, err := olga.cloud(gophercloud.AuthOptions{Username: "olga", Password: olga.token, DomainName: "Default"}); !gophercloud.ResponseCodeIs(err, http.StatusUnauthorized) {
		t.Errorf("a revoked user: %v", err)
	}
}

// describesTokens asks for what clients ask for beside the login.
func (h *harness) describesTokens(t *testing.T, ann caller) {
	t.Helper()
	client, err := ann.cloud(gophercloud.AuthOptions{Username: "ann", Password: ann.token, DomainName: "Default"})
	if err != nil {
		t.Fatal(err)
	}
	id, err := openstack.NewIdentityV3(client, gophercloud.EndpointOpts{})
	if err != nil {
		t.Fatal(err)
	}
	got := tokens.Get(t.Context(), id, ann.token)
	user, err := got.ExtractUser()
	token, tokenErr := got.ExtractToken()
	roles, rolesErr := got.ExtractRoles()
	if err != nil || tokenErr != nil || rolesErr != nil || user.ID != ann.user.GetId() || len(roles) != 2 || !token.ExpiresAt.Equal(ann.user.GetExpiresAt().AsTime().Truncate(1e3)) {
		t.Errorf("token: %+v %+v %+v, %v %v %v", user, token, roles, err, tokenErr, rolesErr)
	}
	if valid, err := tokens.Validate(t.Context(), id, ann.token+"A"); valid || err != nil {
		t.Errorf("another token is %t, %v", valid, err)
	}
	if err := tokens.Revoke(t.Context(), id, ann.token).Err; !gophercloud.ResponseCodeIs(err, http.StatusForbidden) {
		t.Errorf("revoke: %v", err)
	}
	if p, err := projects.Get(t.Context(), id, "blue").Extract(); err != nil || p.Name != "blue" {
		t.Errorf("project: %+v, %v", p, err)
	}
	if _, err := projects.Get(t.Context(), id, "red").Extract(); !gophercloud.ResponseCodeIs(err, http.StatusNotFound) {
		t.Errorf("the project of others: %v", err)
	}
}

// TestBadLogins: wrong requests are refused with Keystone's codes, and many of them are not
// even looked at.
func TestBadLogins(t *testing.T) {
	h := newHarness(t, 1)
	ann := h.caller(t, h.leader(), &tarnv1.CreateUserRequest{Name: "ann", Role: "reader", ProjectId: "blue"})
	password := func(name, secret, scope string) string {
		return `{"auth":{"identity":{"methods":["password"],"password":{"user":{"name":"` + name + `","domain":{"id":"default"},"password":"` + secret + `"}}}` + scope + `}}`
	}
	for name, c := range map[string]struct {
		body string
		want int
	}{
		"good":                {password("ann", ann.token, ""), http.StatusCreated},
		"no project":          {password("ann", ann.token, `,"scope":"unscoped"`), http.StatusCreated},
		"another's name":      {password("bob", ann.token, ""), http.StatusUnauthorized},
		"no name":             {password("", ann.token, ""), http.StatusBadRequest},
		"wrong secret":        {password("ann", ann.token[:len(ann.token)-4]+"AAAA", ""), http.StatusUnauthorized},
		"no secret":           {password("ann", "", ""), http.StatusUnauthorized},
		"a line of a header":  {password("ann", ann.token+`\r\nTarn-Project: red`, ""), http.StatusUnauthorized},
		"another's project":   {password("ann", ann.token, `,"scope":{"project":{"name":"red"}}`), http.StatusUnauthorized},
		"a domain":            {password("ann", ann.token, `,"scope":{"domain":{"id":"default"}}`), http.StatusUnauthorized},
		"scope of wrong type": {password("ann", ann.token, `,"scope":7`), http.StatusBadRequest},
		"unknown method":      {`{"auth":{"identity":{"methods":["totp"]}}}`, http.StatusUnauthorized},
		"no method":           {`{}`, http.StatusBadRequest},
		"not an object":       {`[]`, http.StatusBadRequest},
		"nothing":             {``, http.StatusBadRequest},
		"half":                {password("ann", ann.token, "")[:50], http.StatusBadRequest},
		"deep":                {strings.Repeat(`{"auth":`, 12_000), http.StatusBadRequest},
		"long":                {password("ann", strings.Repeat("x", 200_000), ""), http.StatusRequestEntityTooLarge},
	} {
		code, header, text := ann.login(c.body)
		if code != c.want || !strings.HasPrefix(text, `{"`) {
			t.Errorf("%s: %d %s, want %d", name, code, text, c.want)
		}
		if given := header.Get("X-Subject-Token"); (given == ann.token) != (code == http.StatusCreated) {
			t.Errorf("%s: token %q", name, given)
		}
	}
	h.await("the end of patience", func() bool {
		code, header, text := ann.login(password("ann", "guess", ""))
		if code == http.StatusTooManyRequests && header.Get("Retry-After") == "" {
			t.Errorf("%v %s", header, text)
		}
		return code == http.StatusTooManyRequests
	})
}
