package manila_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"tarn/controlplane/api/apitest"
	tarnv1 "tarn/proto/tarn/v1"
)

// server adds the methods that only this package's tests need.
type server struct{ *apitest.Server }

func newServer(t testing.TB) *server {
	t.Helper()
	return &server{apitest.New(t)}
}

// rest is a client of Manila's API.
type rest struct {
	t       testing.TB
	http    *http.Client
	addr    string
	token   string
	version string
}

// manila returns a client with a token of its own in a project; "" is an operator's.
func (s *server) manila(t testing.TB, project string) *rest {
	t.Helper()
	user := &tarnv1.CreateUserRequest{Name: "user-of-" + project, Role: "member", ProjectId: project}
	if project == "" {
		user = &tarnv1.CreateUserRequest{Name: "an-operator", Role: "operator"}
	}
	made, err := s.Operator().Operator.CreateUser(t.Context(), user)
	if err != nil {
		t.Fatal(err)
	}
	return &rest{t: t, http: apitest.HTTPClient(t, s.AnonymousTLS()), addr: s.Addr, token: made.GetToken(), version: "2.95"}
}

// do returns the status, the answer's headers and its JSON.
func (c *rest) do(method, path, body string, headers ...string) (int, http.Header, map[string]any) {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, "https://"+c.addr+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	req.Header.Set("X-Auth-Token", c.token)
	req.Header.Set("X-OpenStack-Manila-API-Version", c.version)
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	res, err := c.http.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	var out map[string]any
	if len(text) > 0 && json.Unmarshal(text, &out) != nil {
		c.t.Fatalf("%s %s: no JSON object: %s", method, path, text)
	}
	return res.StatusCode, res.Header, out
}

func TestManilaReplicas(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	op := s.Operator()
	share := s.AddShare(op, s.AddShareType(op, "readable"), "web")
	if _, err := op.Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId(), AvailabilityZone: "b"}); err != nil {
		t.Fatal(err)
	}
	admin, member, other := s.manila(t, ""), s.manila(t, "default"), s.manila(t, "blue")
	_, _, out := admin.do("GET", "/v2/share-replicas/detail?share_id="+share.GetId(), "")
	all := records(t, out, "share_replicas")
	if len(all) != 2 || all[0]["replica_state"] != "active" || all[1]["host"] != "two@dir#tank" || all[1]["status"] != "creating" {
		t.Fatalf("replicas of the share: %v", all)
	}
	id := all[1]["id"].(string)
	if code, _, out := member.do("GET", "/v2/default/share-replicas/"+id, ""); code != http.StatusOK || len(out["share_replica"].(map[string]any)) != 9 {
		t.Errorf("a member sees %d, %v", code, out)
	}
	if code, _, _ := other.do("GET", "/v2/share-replicas/"+id, ""); code != http.StatusNotFound {
		t.Errorf("another project's member is answered %d", code)
	}
	if _, _, out := other.do("GET", "/v2/share-replicas", ""); len(records(t, out, "share_replicas")) != 0 {
		t.Errorf("another project's member sees %v", out)
	}
}

// TestManilaReplicaActions: each action and each refusal, by code.
func TestManilaReplicaActions(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	op := s.Operator()
	share := s.AddShare(op, s.AddShareType(op, "readable"), "web")
	admin, member := s.manila(t, ""), s.manila(t, "default")
	code, _, out := member.do("POST", "/v2/share-replicas", `{"share_replica": {"share_id": "`+share.GetId()+`", "availability_zone": "b", "scheduler_hints": null, "metadata": {"a": "1"}}}`)
	made, _ := out["share_replica"].(map[string]any)
	if code != http.StatusAccepted || made["status"] != "creating" || made["replica_state"] != nil || made["availability_zone"] != "b" {
		t.Fatalf("create: %d %v", code, out)
	}
	s.MakeAvailable(share.GetId())
	copyPath := "/v2/share-replicas/" + made["id"].(string)
	_, _, out = member.do("GET", "/v2/share-replicas?limit=1", "")
	activePath := "/v2/share-replicas/" + records(t, out, "share_replicas")[0]["id"].(string)
	if out["share_replica_links"] == nil {
		t.Errorf("no link to the next page: %v", out)
	}
	for _, row := range []struct {
		as                 *rest
		method, path, body string
		code               int
	}{
		{member, "POST", copyPath + "/action", `{"promote": null}`, http.StatusForbidden}, // it is out_of_sync
		{member, "POST", activePath + "/action", `{"promote": null}`, http.StatusOK},
		{admin, "POST", copyPath + "/action", `{"promote": {"quiesce_wait_time": "nonsense"}}`, http.StatusBadRequest},
		{member, "POST", copyPath + "/action", `{"resync": null}`, http.StatusForbidden},
		{admin, "POST", copyPath + "/action", `{"resync": null}`, http.StatusAccepted},
		{admin, "POST", activePath + "/action", `{"resync": null}`, http.StatusOK},
		{admin, "POST", copyPath + "/action", `{"reset_status": {"status": "error"}}`, http.StatusAccepted},
		{admin, "POST", copyPath + "/action", `{"reset_status": {"status": "nonsense"}}`, http.StatusBadRequest},
		{admin, "POST", copyPath + "/action", `{"reset_status": {}}`, http.StatusBadRequest},
		{admin, "POST", copyPath + "/action", `{"reset_status": {"status": "available"}}`, http.StatusAccepted},
		{admin, "POST", copyPath + "/action", `{"reset_replica_state": {"replica_state": "in_sync"}}`, http.StatusAccepted},
		{admin, "POST", activePath + "/action", `{"reset_replica_state": {"replica_state": "error"}}`, http.StatusBadRequest},
		{admin, "POST", copyPath + "/action", `{"nonsense": null}`, http.StatusBadRequest},
		{admin, "POST", copyPath + "/action", `{"resync": null, "promote": null}`, http.StatusBadRequest},
		{member, "POST", "/v2/share-replicas", `{"share_replica": {"share_id": "` + share.GetId() + `", "share_network_id": "x"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/share-replicas", `{"share_replica": {}}`, http.StatusBadRequest},
		{member, "POST", "/v2/share-replicas", `{"other": {}}`, http.StatusUnprocessableEntity},
		{member, "GET", copyPath + "/metadata", "", http.StatusOK},
		{member, "POST", copyPath + "/metadata", `{"metadata": {"b": "2"}}`, http.StatusOK},
		{member, "GET", copyPath + "/metadata/b", "", http.StatusOK},
		{member, "DELETE", copyPath + "/metadata/b", "", http.StatusOK},
		{member, "GET", copyPath + "/metadata/b", "", http.StatusNotFound},
		{member, "GET", copyPath + "/export-locations", "", http.StatusOK},
		{member, "GET", "/v2/share_instances", "", http.StatusForbidden},
		{admin, "GET", "/v2/share_instances", "", http.StatusOK},
		{admin, "GET", "/v2/shares/" + share.GetId() + "/instances", "", http.StatusOK},
		{member, "POST", copyPath + "/action", `{"promote": {}}`, http.StatusForbidden}, // the reset has measured nothing
		{admin, "POST", copyPath + "/action", `{"promote": {}}`, http.StatusAccepted},
		{member, "DELETE", activePath, "", http.StatusBadRequest},
		{admin, "POST", activePath + "/action", `{"force_delete": null}`, http.StatusBadRequest},
	} {
		if code, _, out := row.as.do(row.method, row.path, row.body); code != row.code {
			t.Errorf("%s %s %s: %d %v, want %d", row.method, row.path, row.body, code, out, row.code)
		}
	}
}

func records(t *testing.T, out map[string]any, key string) []map[string]any {
	t.Helper()
	list, ok := out[key].([]any)
	if !ok {
		t.Fatalf("no list %s in %v", key, out)
	}
	all := make([]map[string]any, len(list))
	for i, item := range list {
		all[i] = item.(map[string]any)
	}
	return all
}

// TestManilaVersions: what a version does not have is not there, as a client asks for it.
func TestManilaVersions(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	c := s.manila(t, "default")
	for _, row := range []struct {
		path, version, experimental string
		code                        int
		key                         string
	}{
		{"/", "2.95", "", http.StatusMultipleChoices, "versions"},
		{"/v2/", "", "", http.StatusOK, "versions"},
		{"/v2/share-replicas", "2.56", "", http.StatusOK, "share_replicas"},
		{"/v2/share-replicas", "2.55", "true", http.StatusOK, "share_replicas"},
		{"/v2/share-replicas", "2.55", "", http.StatusNotFound, "itemNotFound"},
		{"/v2/share-replicas", "2.10", "true", http.StatusNotFound, "itemNotFound"},
		{"/v2/share-replicas", "", "true", http.StatusNotFound, "itemNotFound"},
		{"/v2/share-replicas", "2.96", "", http.StatusNotAcceptable, "computeFault"},
		{"/v2/share-replicas", "1.0", "", http.StatusNotAcceptable, "computeFault"},
		{"/v2/share-replicas", "two", "", http.StatusBadRequest, "badRequest"},
		{"/v2/blue/share-replicas", "2.95", "", http.StatusBadRequest, "badRequest"},
		{"/v2/default/share-replicas", "2.95", "", http.StatusOK, "share_replicas"},
		{"/v2/share-replicas/nonsense", "2.95", "", http.StatusNotFound, "itemNotFound"},
		{"/v2/nonsense", "2.95", "", http.StatusNotFound, "itemNotFound"},
		{"/v2/share-replicas?limit=-1", "2.95", "", http.StatusBadRequest, "badRequest"},
	} {
		c.version = row.version
		code, _, out := c.do("GET", row.path, "", "X-OpenStack-Manila-API-Experimental", row.experimental)
		if code != row.code || out[row.key] == nil {
			t.Errorf("%s at %q, experimental %q: %d %v, want %d %s", row.path, row.version, row.experimental, code, out, row.code, row.key)
		}
	}
	c.version = "2.99"
	if _, header, _ := c.do("GET", "/v2/share-replicas", ""); header.Get("X-OpenStack-Manila-API-Version") != "2.99" {
		t.Errorf("a version that is not served is answered with %v", header)
	}
	for _, token := range []string{"", "rubbish", c.token + "x"} {
		c.token = token
		if code, header, _ := c.do("GET", "/v2/share-replicas", ""); code != http.StatusUnauthorized || header.Get("WWW-Authenticate") == "" {
			t.Errorf("token %q is answered %d", token, code)
		}
	}
}

// step is a request and the code of its answer. In path and body, words in braces stand for ids.
type step struct {
	as                 *rest
	method, path, body string
	code               int
}

func (s step) run(ids *strings.Replacer) map[string]any {
	s.as.t.Helper()
	path, body := ids.Replace(s.path), ids.Replace(s.body)
	code, _, out := s.as.do(s.method, path, body)
	if code != s.code {
		s.as.t.Errorf("%s %s %s: %d %v, want %d", s.method, path, body, code, out, s.code)
	}
	return out
}

// TestManilaShares: the life of a share with its type, rules and snapshots, with each refusal.
func TestManilaShares(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	admin, member := s.manila(t, ""), s.manila(t, "default")
	kind := step{admin, "POST", "/v2/types", `{"share_type": {"name": "gold", "share_type_access:is_public": true,
		"extra_specs": {"driver_handles_share_servers": false, "snapshot_support": true, "create_share_from_snapshot_support": "True"}}}`, http.StatusOK}.run(strings.NewReplacer())
	typeID := kind["share_type"].(map[string]any)["id"].(string)
	ids := strings.NewReplacer("{type}", typeID)
	for _, row := range []step{
		{admin, "POST", "/v2/types", `{"share_type": {"name": "gold", "extra_specs": {"driver_handles_share_servers": "False"}}}`, http.StatusConflict},
		{admin, "POST", "/v2/types", `{"share_type": {"name": "lead", "extra_specs": {}}}`, http.StatusBadRequest},
		{member, "POST", "/v2/types", `{"share_type": {"name": "lead", "extra_specs": {"driver_handles_share_servers": "False"}}}`, http.StatusForbidden},
		{admin, "POST", "/v2/types/{type}/extra_specs", `{"extra_specs": {"replication_type": "readable"}}`, http.StatusOK},
		{admin, "GET", "/v2/types/{type}/extra_specs/replication_type", "", http.StatusOK},
		{admin, "GET", "/v2/types/{type}/extra_specs/nonsense", "", http.StatusNotFound},
		{admin, "DELETE", "/v2/types/{type}/extra_specs/driver_handles_share_servers", "", http.StatusForbidden},
		{admin, "PUT", "/v2/types/{type}/extra_specs/tarn:rpo", `{"tarn:rpo": "10s"}`, http.StatusOK},
		{admin, "DELETE", "/v2/types/{type}/extra_specs/tarn:rpo", "", http.StatusAccepted},
		{admin, "PUT", "/v2/types/{type}", `{"share_type": {"description": "the best"}}`, http.StatusOK},
		{member, "GET", "/v2/types/default", "", http.StatusNotFound},
		{member, "GET", "/v2/types", "", http.StatusOK},
		{admin, "GET", "/v2/types/{type}/share_type_access", "", http.StatusNotFound},
		{member, "GET", "/v2/types/{type}/share_type_access", "", http.StatusForbidden},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 0}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "CIFS", "size": 1, "share_type": "gold"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 1, "share_type": "lead"}}`, http.StatusNotFound},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 100000, "share_type": "gold"}}`, http.StatusRequestEntityTooLarge},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 1, "share_type": "gold", "share_network_id": "x"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 1, "share_type": "gold", "is_public": true}}`, http.StatusForbidden},
		{member, "POST", "/v2/shares", `{"share": {"share_proto": "NFS", "size": 1, "share_type": "gold", "availability_zone": "nowhere"}}`, http.StatusNotFound},
	} {
		row.run(ids)
	}
	made := step{member, "POST", "/v2/shares", `{"share": {"share_proto": "nfs", "size": "1", "name": "web", "description": null, "share_type": "gold",
		"metadata": {"a": "1"}, "share_network_id": null, "snapshot_id": null, "is_public": false, "availability_zone": "a", "scheduler_hints": {}}}`, http.StatusOK}.run(ids)
	shareID := made["share"].(map[string]any)["id"].(string)
	s.MakeAvailable(shareID)
	snap := step{member, "POST", "/v2/snapshots", `{"snapshot": {"share_id": "` + shareID + `", "force": false, "name": "monday", "description": null, "metadata": {"a": "1"}}}`, http.StatusAccepted}.run(ids)
	rule := step{member, "POST", "/v2/shares/" + shareID + "/action", `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.0/24", "access_level": "ro"}}`, http.StatusOK}.run(ids)
	ids = strings.NewReplacer("{type}", typeID, "{share}", shareID, "{snapshot}", snap["snapshot"].(map[string]any)["id"].(string), "{rule}", rule["access"].(map[string]any)["id"].(string))
	other := s.manila(t, "blue")
	for _, row := range []step{
		{member, "GET", "/v2/shares/{share}", "", http.StatusOK},
		{other, "GET", "/v2/shares/{share}", "", http.StatusNotFound},
		{other, "DELETE", "/v2/shares/{share}", "", http.StatusNotFound},
		{other, "GET", "/v2/share-access-rules?share_id={share}", "", http.StatusNotFound},
		{member, "PUT", "/v2/shares/{share}", `{"share": {"display_name": "www"}}`, http.StatusOK},
		{member, "POST", "/v2/shares/{share}/metadata", `{"metadata": {"b": "2"}}`, http.StatusOK},
		{member, "PUT", "/v2/shares/{share}/metadata", `{"metadata": {"c": "3"}}`, http.StatusOK},
		{member, "PUT", "/v2/shares/{share}/metadata/c", `{"meta": {"c": "4"}}`, http.StatusOK},
		{member, "PUT", "/v2/shares/{share}/metadata/c", `{"meta": {"d": "4"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/metadata", `{"metadata": "b"}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/metadata", `{}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/action", `{"extend": {"new_size": 2}}`, http.StatusAccepted},
		{member, "POST", "/v2/shares/{share}/action", `{"extend": {"new_size": 3}}`, http.StatusBadRequest}, // one is running
		{member, "POST", "/v2/shares/{share}/action", `{"shrink": {"new_size": "x"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/action", `{"reset_status": {"status": "error"}}`, http.StatusForbidden},
		{member, "POST", "/v2/shares/{share}/action", `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.0/24"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/action", `{"allow_access": {"access_type": "ip", "access_to": "nowhere"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/action", `{"allow_access": {"access_type": "user", "access_to": "ann"}}`, http.StatusBadRequest},
		{member, "POST", "/v2/shares/{share}/action", `{"access_list": null}`, http.StatusNotFound},
		{member, "PUT", "/v2/share-access-rules/{rule}", `{"update_access": {"access_level": "rw"}}`, http.StatusOK},
		{member, "GET", "/v2/share-access-rules/{rule}", "", http.StatusOK},
		{member, "PUT", "/v2/share-access-rules/{rule}/metadata", `{"metadata": {"b": "2"}}`, http.StatusOK},
		{member, "DELETE", "/v2/share-access-rules/{rule}/metadata/b", "", http.StatusOK},
		{other, "PUT", "/v2/share-access-rules/{rule}/metadata", `{"metadata": {"b": "2"}}`, http.StatusNotFound},
		{member, "POST", "/v2/snapshots/{snapshot}/metadata", `{"metadata": {"b": "2"}}`, http.StatusOK},
		{member, "GET", "/v2/snapshots/{snapshot}/metadata/a", "", http.StatusOK},
		{member, "PUT", "/v2/snapshots/{snapshot}/metadata", `{"metadata": {"c": "3"}}`, http.StatusOK},
		{member, "GET", "/v2/snapshots/{snapshot}/metadata/a", "", http.StatusNotFound},
		{member, "GET", "/v2/snapshots/{snapshot}", "", http.StatusOK},
		{member, "GET", "/v2/snapshots/{snapshot}/export-locations", "", http.StatusOK},
		{member, "PUT", "/v2/snapshots/{snapshot}", `{"snapshot": {"display_name": "tuesday"}}`, http.StatusOK},
		{admin, "GET", "/v2/snapshot-instances?snapshot_id={snapshot}", "", http.StatusOK},
		{member, "GET", "/v2/snapshot-instances", "", http.StatusForbidden},
		{member, "POST", "/v2/shares/{share}/action", `{"revert": {"snapshot_id": "{snapshot}"}}`, http.StatusBadRequest}, // its type has no support
		{member, "POST", "/v2/shares/{share}/action", `{"revert": {}}`, http.StatusBadRequest},
		{member, "DELETE", "/v2/shares/{share}", "", http.StatusForbidden}, // it has a snapshot
		{admin, "DELETE", "/v2/types/{type}", "", http.StatusBadRequest},   // it is in use
		{member, "POST", "/v2/shares/{share}/action", `{"deny_access": {"access_id": "{share}"}}`, http.StatusNotFound},
		{member, "POST", "/v2/shares/{share}/action", `{"deny_access": {"access_id": "{rule}"}}`, http.StatusAccepted},
		{member, "POST", "/v2/share-replicas", `{"share_replica": {"share_id": "{share}"}}`, http.StatusAccepted},
		{member, "DELETE", "/v2/shares/{share}", "", http.StatusConflict}, // it has replicas
		{admin, "POST", "/v2/shares/{share}/action", `{"unmanage": null}`, http.StatusConflict},
		{member, "POST", "/v2/shares/{share}/action", `{"soft_delete": null}`, http.StatusForbidden}, // it is being extended
	} {
		row.run(ids)
	}
}

// TestManilaLists: filters, orders and windows, as far as the services have them and beyond.
func TestManilaLists(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	op := s.Operator()
	kind := s.AddShareType(op, "gold")
	for _, name := range []string{"b", "c", "a"} {
		s.AddShare(op, kind, name)
	}
	c := s.manila(t, "default")
	for query, want := range map[string]string{
		"":                            "acb",
		"?sort_dir=asc":               "bca",
		"?sort_key=name&sort_dir=asc": "abc",
		"?limit=1&offset=1":           "c",
		"?offset=7":                   "",
		"?name=b":                     "b",
		"?name~=c&all_tenants=1":      "c",
		"?status=available":           "acb",
		"?status=error":               "",
		"?status=nonsense":            "",
		"?share_network_id=x":         "",
		"?is_soft_deleted=True":       "",
		"?is_public=True":             "acb",
		"?metadata={'a':+'1'}":        "",
		"?share_type_id=nonsense":     "",
		"?snapshot_id=nonsense":       "",
		"?availability_zone=nowhere":  "",
		"?sort_key=nonsense":          "badRequest",
		"?sort_dir=nonsense":          "badRequest",
		"?metadata=nonsense":          "badRequest",
		"?limit=nonsense":             "badRequest",
	} {
		_, _, out := c.do("GET", "/v2/shares/detail"+query, "")
		if want == "badRequest" {
			if out[want] == nil {
				t.Errorf("%s: %v", query, out)
			}
			continue
		}
		got := ""
		for _, share := range records(t, out, "shares") {
			got += share["name"].(string)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
	_, _, out := c.do("GET", "/v2/shares?limit=2&with_count=True", "")
	next := out["shares_links"].([]any)[0].(map[string]any)["href"].(string)
	if _, _, rest := c.do("GET", strings.TrimPrefix(next, "https://"+c.addr), ""); out["count"] != 3.0 || len(records(t, rest, "shares")) != 1 {
		t.Errorf("%v is followed by %v", out, rest)
	}
}

// TestManilaSoftDelete: a share that was deleted softly is in a list of its own until it is back.
func TestManilaSoftDelete(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	op := s.Operator()
	kind := s.AddShareType(op, "gold")
	id := s.AddShare(op, kind, "web").GetId()
	c, admin := s.manila(t, "default"), s.manila(t, "")
	for _, row := range []struct {
		action     string
		shown, off int
	}{{"soft_delete", 0, 1}, {"restore", 1, 0}} {
		step{c, "POST", "/v2/shares/" + id + "/action", `{"` + row.action + `": null}`, http.StatusAccepted}.run(strings.NewReplacer())
		_, _, shown := c.do("GET", "/v2/shares/detail?is_public=True", "")
		_, _, off := c.do("GET", "/v2/shares/detail?is_public=True&is_soft_deleted=True", "")
		if a, b := records(t, shown, "shares"), records(t, off, "shares"); len(a) != row.shown || len(b) != row.off || len(b) > 0 && b[0]["scheduled_to_be_deleted_at"] == nil {
			t.Errorf("after %s: %v, and softly deleted %v", row.action, a, b)
		}
		_, _, out := admin.do("GET", "/v2/share_instances", "")
		if all := records(t, out, "share_instances"); len(all) != 1 || all[0]["share_type_id"] != kind.GetId() {
			t.Errorf("instances after %s: %v", row.action, all)
		}
	}
}

// TestManilaBadInput: nonsense is refused with Manila's codes, and makes nothing.
func TestManilaBadInput(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	c := s.manila(t, "default")
	before := s.Log.Proposals()
	deep := strings.Repeat(`{"a":`, 11_000) + "1" + strings.Repeat("}", 11_000)
	for name, row := range map[string]struct {
		body, kind string
		code       int
	}{
		"no JSON":       {"share", "application/json", http.StatusBadRequest},
		"cut off":       {`{"share": {"size": 1`, "application/json", http.StatusBadRequest},
		"a list":        {`[{"share": {}}]`, "application/json", http.StatusBadRequest},
		"null":          {`null`, "application/json", http.StatusBadRequest},
		"two objects":   {`{"share": {}} {"share": {}}`, "application/json", http.StatusBadRequest},
		"deep":          {deep, "application/json", http.StatusBadRequest},
		"huge":          {`{"share": "` + strings.Repeat("x", 200_000) + `"}`, "application/json", http.StatusRequestEntityTooLarge},
		"text":          {`{"share": {}}`, "text/plain", http.StatusUnsupportedMediaType},
		"another key":   {`{"shares": {}}`, "application/json", http.StatusUnprocessableEntity},
		"a wrong kind":  {`{"share": {"share_proto": 1, "size": 1}}`, "application/json", http.StatusBadRequest},
		"a fraction":    {`{"share": {"share_proto": "NFS", "size": 1.5}}`, "application/json", http.StatusBadRequest},
		"a huge number": {`{"share": {"share_proto": "NFS", "size": 1e999}}`, "application/json", http.StatusBadRequest},
		"no UTF-8":      {"{\"share\": {\"share_proto\": \"NFS\", \"size\": 1, \"name\": \"\xff\"}}", "application/json", http.StatusBadRequest},
	} {
		if code, _, out := c.do("POST", "/v2/shares", row.body, "Content-Type", row.kind); code != row.code {
			t.Errorf("%s: %d %v, want %d", name, code, out, row.code)
		}
	}
	if n := s.Log.Proposals() - before; n != 0 {
		t.Errorf("%d commands came of it", n)
	}
}
