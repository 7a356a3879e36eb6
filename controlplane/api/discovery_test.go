package api_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
)

func TestDiscoveryIsAuthorized(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "az1")
	readerOf := func(project string) *tls.Config {
		return s.TLS(identity.Subject{Role: identity.RoleClient, Project: project, ProjectRole: identity.ProjectReader})
	}
	check := func(who string, conf *tls.Config, status int) {
		t.Helper()
		res, err := apitest.HTTPClient(t, conf).Get("https://" + s.Addr + client.DiscoveryPath)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		listed := strings.Contains(string(body), "one has not reported its admin listener")
		if err != nil || res.StatusCode != status || listed != (status == http.StatusOK) {
			t.Errorf("%s: %s %s, %v", who, res.Status, body, err)
		}
	}
	check("anonymous", s.AnonymousTLS(), http.StatusUnauthorized)
	check("a tenant", readerOf("blue"), http.StatusForbidden)
	check("an operator", s.TLS(apitest.OperatorSubject()), http.StatusOK)
	s.Deposed.Store(true)
	check("Prometheus, on a follower", readerOf(client.MonitoringProject), http.StatusOK)
	s.SetPolicy(`"monitoring:list_targets": "role:operator"`)
	check("Prometheus, against the policy", readerOf(client.MonitoringProject), http.StatusForbidden)
}
