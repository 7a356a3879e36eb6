package manila_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// ask is a request and what has to come of it.
type ask struct {
	as                          *rest
	version, method, path, body string
	code                        int
	// has is a part of the answer as JSON, without spaces.
	has string
}

func (a ask) check(t *testing.T) {
	t.Helper()
	a.as.version = a.version
	code, _, out := a.as.do(a.method, a.path, a.body)
	if text := compact(t, out); code != a.code || !strings.Contains(text, a.has) {
		t.Errorf("%s %s %s at %s: %d %s, want %d with %s", a.method, a.path, a.body, a.version, code, text, a.code, a.has)
	}
}

// TestManilaMachines: zones, services and pools are the cluster's hosts.
func TestManilaMachines(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	s.AddShareType(s.Operator(), "readable")
	admin, member := s.manila(t, ""), s.manila(t, "default")
	for _, a := range []ask{
		{member, "2.7", "GET", "/v2/availability-zones", "", http.StatusOK, `"id":"a","name":"a","updated_at":null`},
		{member, "2.6", "GET", "/v2/default/os-availability-zone", "", http.StatusOK, `"name":"b"`},
		{member, "2.6", "GET", "/v2/availability-zones", "", http.StatusNotFound, ""},
		{member, "2.7", "GET", "/v2/os-availability-zone", "", http.StatusNotFound, ""},

		{member, "2.95", "GET", "/v2/services", "", http.StatusForbidden, "forbidden"},
		{admin, "2.6", "GET", "/v2/os-services", "", http.StatusOK, `"host":"one@dir"`},
		{admin, "2.95", "GET", "/v2/services?host=two@dir&state=up&status=enabled&zone=b&binary=manila-share&ensuring=False", "", http.StatusOK, `"host":"two@dir"`},
		{admin, "2.95", "GET", "/v2/services?zone=nowhere", "", http.StatusOK, `{"services":[]}`},
		{admin, "2.95", "GET", "/v2/services?status=nonsense", "", http.StatusOK, `{"services":[]}`},
		{admin, "2.83", "PUT", "/v2/services/disable", `{"host":"one@dir","binary":"manila-share","disabled_reason":"new disks"}`, http.StatusOK, `"disabled_reason":"new disks","host":"one@dir","status":"disabled"`},
		{admin, "2.83", "GET", "/v2/services?status=disabled", "", http.StatusOK, `"disabled_reason":"new disks"`},
		{admin, "2.7", "PUT", "/v2/services/enable", `{"host":"one@dir","binary":"manila-share"}`, http.StatusOK, `{"binary":"manila-share","disabled":false,"host":"one@dir","status":"enabled"}`},
		{admin, "2.7", "PUT", "/v2/services/disable", `{"host":"one@dir","binary":"manila-share"}`, http.StatusOK, `"status":"disabled"`},
		{admin, "2.82", "PUT", "/v2/services/disable", `{"host":"one@dir","binary":"manila-share","disabled_reason":"x"}`, http.StatusBadRequest, "disabled_reason"},
		{admin, "2.95", "PUT", "/v2/services/enable", `{"host":"one@other","binary":"manila-share"}`, http.StatusNotFound, "one@other"},
		{admin, "2.95", "PUT", "/v2/services/enable", `{"host":"one@dir","binary":"manila-data"}`, http.StatusNotFound, "manila-data"},
		{admin, "2.95", "PUT", "/v2/services/enable", `{"host":5}`, http.StatusBadRequest, "host"},
		{admin, "2.95", "PUT", "/v2/services/enable", `[]`, http.StatusBadRequest, ""},
		{admin, "2.95", "PUT", "/v2/services/nonsense", `{}`, http.StatusNotFound, ""},
		{member, "2.95", "PUT", "/v2/services/enable", `{"host":"one@dir","binary":"manila-share"}`, http.StatusForbidden, ""},
		{admin, "2.86", "POST", "/v2/services/ensure-shares", `{"ensure_shares":{"host":"one@dir"}}`, http.StatusAccepted, ""},
		{admin, "2.86", "POST", "/v2/services/ensure-shares", `{"ensure_shares":{"host":"three@dir"}}`, http.StatusNotFound, ""},

		{member, "2.95", "GET", "/v2/scheduler-stats/pools", "", http.StatusForbidden, ""},
		{admin, "2.0", "GET", "/v2/scheduler-stats/pools", "", http.StatusOK, `{"backend":"dir","host":"one","name":"one@dir#tank","pool":"tank"}`},
		{admin, "2.95", "GET", "/v2/scheduler-stats/pools/detail?backend=.%2A&host=tw&pool=.%2A", "", http.StatusOK, `"replication_domain":"test","replication_type":["readable"],"reserved_percentage":0,"reserved_share_extend_percentage":0,"reserved_snapshot_percentage":0,"revert_to_snapshot_support":true,"share_backend_name":"dir"`},
		{admin, "2.95", "GET", "/v2/scheduler-stats/pools?host=wo", "", http.StatusOK, `{"pools":[]}`},
		{admin, "2.95", "GET", "/v2/scheduler-stats/pools?host=(", "", http.StatusBadRequest, "host"},
		{admin, "2.95", "GET", "/v2/scheduler-stats/pools?share_type=readable", "", http.StatusOK, `"name":"two@dir#tank"`},
		{admin, "2.95", "GET", "/v2/scheduler-stats/pools?share_type=nonsense", "", http.StatusBadRequest, "nonsense"},
		{admin, "2.22", "GET", "/v2/scheduler-stats/pools?share_type=nonsense", "", http.StatusOK, `"pools":[{`},
	} {
		a.check(t)
	}
}

// TestManilaQuotas: each scope of limits, and what a version has of them.
func TestManilaQuotas(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	op := s.Operator()
	s.AddShare(op, s.AddShareType(op, "readable"), "web")
	admin, member := s.manila(t, ""), s.manila(t, "default")
	for _, a := range []ask{
		{member, "2.95", "GET", "/v2/quota-sets/default", "", http.StatusOK, `"share_networks":0,"share_replicas":100,"shares":50`},
		{member, "2.53", "GET", "/v2/quota-sets/default", "", http.StatusOK, `"share_replicas":100`},
		{member, "2.25", "GET", "/v2/quota-sets/default/detail", "", http.StatusOK, `"shares":{"in_use":1,"limit":50,"reserved":0}`},
		{member, "2.24", "GET", "/v2/quota-sets/default/detail", "", http.StatusNotFound, ""},
		{member, "2.6", "GET", "/v2/os-quota-sets/default", "", http.StatusOK, `{"quota_set":{"gigabytes":1000,"id":"default","share_networks":0,"shares":50,"snapshot_gigabytes":1000,"snapshots":50}}`},
		{member, "2.95", "GET", "/v2/quota-sets/blue", "", http.StatusForbidden, ""},
		{member, "2.95", "GET", "/v2/quota-sets/default?user_id=user-of-default", "", http.StatusOK, `"shares":50`},
		{member, "2.95", "GET", "/v2/quota-sets/default?user_id=an-operator", "", http.StatusNotFound, `\"an-operator\" does not exist"`},
		{member, "2.95", "GET", "/v2/quota-sets/default?user_id=an-operatox", "", http.StatusNotFound, `\"an-operatox\" does not exist"`},
		{member, "2.95", "GET", "/v2/quota-sets/blue/defaults", "", http.StatusOK, `"id":"blue"`},
		{member, "2.95", "PUT", "/v2/quota-sets/default", `{"quota_set":{"shares":9}}`, http.StatusForbidden, ""},
		{member, "2.95", "DELETE", "/v2/quota-sets/default", "", http.StatusForbidden, ""},

		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"tenant_id":"blue","shares":9,"gigabytes":"20","force":true,"share_networks":0,"snapshots":null}}`, http.StatusOK, `"shares":9`},
		{admin, "2.95", "GET", "/v2/quota-sets/blue", "", http.StatusOK, `"gigabytes":20`},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue?share_type=readable", `{"quota_set":{"shares":3}}`, http.StatusOK, `"shares":3`},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue?share_type=readable", `{"quota_set":{"shares":10}}`, http.StatusBadRequest, "shares"},
		{admin, "2.39", "GET", "/v2/quota-sets/blue?share_type=readable", "", http.StatusOK, `"shares":3`},
		{admin, "2.38", "GET", "/v2/quota-sets/blue?share_type=readable", "", http.StatusBadRequest, "2.39"},
		{admin, "2.95", "GET", "/v2/quota-sets/blue?share_type=nonsense", "", http.StatusNotFound, ""},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue?user_id=user-of-default", `{"quota_set":{"shares":2}}`, http.StatusOK, `"shares":2`},
		{admin, "2.95", "GET", "/v2/quota-sets/blue?user_id=user-of-default", "", http.StatusOK, `"shares":2`},
		{admin, "2.95", "GET", "/v2/quota-sets/blue?user_id=nobody", "", http.StatusNotFound, ""},
		{admin, "2.95", "GET", "/v2/quota-sets/blue?user_id=user-of-default&share_type=readable", "", http.StatusBadRequest, ""},
		{admin, "2.95", "DELETE", "/v2/quota-sets/blue?user_id=user-of-default", "", http.StatusAccepted, ""},
		{admin, "2.95", "DELETE", "/v2/quota-sets/blue", "", http.StatusAccepted, ""},
		{admin, "2.95", "GET", "/v2/quota-sets/blue", "", http.StatusOK, `"shares":50`},

		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"shares":-2}}`, http.StatusBadRequest, "shares"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"shares":"many"}}`, http.StatusBadRequest, "shares"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"shares":1.5}}`, http.StatusBadRequest, "shares"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"share_networks":3}}`, http.StatusBadRequest, "share_networks"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"nonsense":3}}`, http.StatusBadRequest, "nonsense"},
		{admin, "2.52", "PUT", "/v2/quota-sets/blue", `{"quota_set":{"share_replicas":3}}`, http.StatusBadRequest, "share_replicas"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":{}}`, http.StatusBadRequest, "at least one"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `{"quota_set":[]}`, http.StatusBadRequest, "at least one"},
		{admin, "2.95", "PUT", "/v2/quota-sets/blue", `rubbish`, http.StatusBadRequest, ""},

		{admin, "2.95", "PUT", "/v2/quota-class-sets/default", `{"quota_class_set":{"class_name":"default","shares":60}}`, http.StatusOK, `"quota_class_set":{`},
		{member, "2.95", "GET", "/v2/quota-class-sets/default", "", http.StatusOK, `"shares":60`},
		{member, "2.6", "GET", "/v2/os-quota-class-sets/default", "", http.StatusOK, `"shares":60`},
		{admin, "2.95", "GET", "/v2/quota-class-sets/gold", "", http.StatusNotFound, "gold"},
		{member, "2.95", "PUT", "/v2/quota-class-sets/default", `{"quota_class_set":{"shares":70}}`, http.StatusForbidden, ""},

		{member, "2.95", "GET", "/v2/limits", "", http.StatusOK, `"totalShareReplicasUsed":1,"totalShareSnapshotsUsed":0,"totalSharesUsed":1`},
		{member, "2.0", "GET", "/v2/default/limits", "", http.StatusOK, `"rate":[]`},
		{admin, "2.95", "GET", "/v2/blue/limits", "", http.StatusOK, `"totalSharesUsed":0`},
	} {
		a.check(t)
	}
	member.version = "2.52"
	_, _, out := member.do("GET", "/v2/limits", "")
	if keys := out["limits"].(map[string]any)["absolute"].(map[string]any); len(keys) != 10 {
		t.Errorf("limits at 2.52: %v", keys)
	}
}

// TestManilaAbsent: of what tarn does not have, lists are empty, and the reason is in the refusal.
func TestManilaAbsent(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	member := s.manila(t, "default")
	for _, a := range []ask{
		{member, "2.0", "GET", "/v2/share-networks", "", http.StatusOK, `{"share_networks":[]}`},
		{member, "2.95", "GET", "/v2/share-networks/detail?all_tenants=1", "", http.StatusOK, `{"share_networks":[]}`},
		{member, "2.95", "GET", "/v2/share-networks/some", "", http.StatusNotFound, ""},
		{member, "2.95", "POST", "/v2/share-networks", `{"share_network":{}}`, http.StatusForbidden, "share servers"},
		{member, "2.95", "DELETE", "/v2/share-networks/some", "", http.StatusNotFound, ""},
		{member, "2.95", "GET", "/v2/share-servers", "", http.StatusOK, `{"share_servers":[]}`},
		{member, "2.95", "GET", "/v2/security-services/detail", "", http.StatusOK, `{"security_services":[]}`},
	} {
		a.check(t)
	}
}

func compact(t *testing.T, out map[string]any) string {
	t.Helper()
	text, err := json.Marshal(out)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestManilaMessages: the newest first, for the project alone.
func TestManilaMessages(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	say := func(kind, action string) string {
		m := &tarnv1.UserMessage{Id: uuid.NewString(), ProjectId: "default", ResourceId: uuid.NewString(), ResourceType: kind, ActionId: action, DetailId: "010", MessageLevel: "ERROR"}
		s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Messages: []*tarnv1.UserMessage{m}}}})
		return m.GetId()
	}
	first, second := say("SHARE_REPLICA", "002"), say("SHARE", "005")
	admin, member, other := s.manila(t, ""), s.manila(t, "default"), s.manila(t, "blue")
	_, _, out := member.do("GET", "/v2/messages/"+second, "")
	between := out["message"].(map[string]any)["created_at"].(string)
	for _, row := range []struct {
		query string
		found []string
	}{
		{"", []string{second, first}},
		{"?sort_key=created_at&sort_dir=asc", []string{first, second}},
		{"?sort_key=resource_type&sort_dir=asc", []string{second, first}},
		{"?limit=1&offset=1", []string{first}},
		{"?resource_type=SHARE", []string{second}},
		{"?action_id=002&detail_id=010&message_level=ERROR", []string{first}},
		{"?created_since=" + between, []string{second}},
		{"?created_before=2026-11-22T16:00:00.5Z", nil},
		{"?resource_id=nonsense", nil},
	} {
		_, _, out := member.do("GET", "/v2/messages"+row.query, "")
		var found []string
		for _, m := range records(t, out, "messages") {
			found = append(found, m["id"].(string))
		}
		if !slices.Equal(found, row.found) {
			t.Errorf("messages%s: %v, want %v", row.query, found, row.found)
		}
	}
	for _, a := range []ask{
		{member, "2.36", "GET", "/v2/messages", "", http.StatusNotFound, ""},
		{member, "2.95", "GET", "/v2/messages?sort_key=nonsense", "", http.StatusBadRequest, "sort_key"},
		{member, "2.95", "GET", "/v2/messages?created_since=yesterday", "", http.StatusBadRequest, "created_since"},
		{member, "2.37", "GET", "/v2/default/messages/" + first, "", http.StatusOK, `/v2/default/messages/` + first},
		{member, "2.37", "GET", "/v2/messages/nonsense", "", http.StatusNotFound, ""},
		{other, "2.37", "GET", "/v2/messages", "", http.StatusOK, `{"messages":[]}`},
		{other, "2.37", "GET", "/v2/messages/" + first, "", http.StatusNotFound, ""},
		{other, "2.37", "DELETE", "/v2/messages/" + first, "", http.StatusNotFound, ""},
		{member, "2.37", "DELETE", "/v2/messages/" + first, "", http.StatusNoContent, ""},
		{member, "2.37", "DELETE", "/v2/messages/" + first, "", http.StatusNotFound, ""},
		{admin, "2.37", "GET", "/v2/messages", "", http.StatusOK, second},
	} {
		a.check(t)
	}
}

// TestManilaFields: records have the fields that Manila's have in the same version.
func TestManilaFields(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Messages: []*tarnv1.UserMessage{
		{Id: uuid.NewString(), ProjectId: "default", ResourceId: uuid.NewString()},
	}}}})
	admin := s.manila(t, "")
	for _, row := range []struct{ version, path, key, fields string }{
		{"2.72", "/v2/availability-zones", "availability_zones", "created_at id name updated_at"},
		{"2.72", "/v2/services", "services", "binary host id state status updated_at zone"},
		{"2.95", "/v2/services", "services", "binary disabled_reason ensuring host id state status updated_at zone"},
		{"2.72", "/v2/scheduler-stats/pools", "pools", "backend host name pool"},
		{"2.72", "/v2/scheduler-stats/pools/detail", "pools", "backend capabilities host name pool"},
		{"2.72", "/v2/messages", "messages", "action_id created_at detail_id expires_at id links message_level project_id request_id resource_id resource_type user_message"},
	} {
		admin.version = row.version
		_, _, out := admin.do("GET", row.path, "")
		if got := strings.Join(slices.Sorted(maps.Keys(records(t, out, row.key)[0])), " "); got != row.fields {
			t.Errorf("%s at %s has %s, want %s", row.path, row.version, got, row.fields)
		}
	}
}
