package manila_test

import (
	"net/http"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// made posts a body and returns the id of the record under key.
func (c *rest) made(path, body, key string) string {
	c.t.Helper()
	code, _, out := c.do("POST", path, body)
	record, ok := out[key].(map[string]any)
	if !ok {
		c.t.Fatalf("POST %s %s: %d %v", path, body, code, out)
	}
	return record["id"].(string)
}

// TestManilaLocks: a lock holds against everybody, and only its user or an operator removes it.
func TestManilaLocks(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	op := s.Operator()
	share := s.AddShare(op, s.AddShareType(op, "readable"), "web").GetId()
	admin, alice, stranger := s.manila(t, ""), s.manila(t, "default"), s.manila(t, "blue")
	second, err := op.Operator.CreateUser(t.Context(), &tarnv1.CreateUserRequest{Name: "bob", Role: "member", ProjectId: "default"})
	if err != nil {
		t.Fatal(err)
	}
	bob := new(*alice)
	bob.token = second.GetToken()
	const locks = "/v2/resource-locks"
	act := "/v2/shares/" + share + "/action"
	lock := alice.made(locks, `{"resource_lock": {"resource_id": "`+share+`", "lock_reason": "mounted"}}`, "resource_lock")
	rule := alice.made(act, `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.1", "lock_deletion": true, "lock_visibility": true}}`, "access")
	bobs := bob.made(locks, `{"resource_lock": {"resource_id": "`+rule+`", "resource_type": "access_rule"}}`, "resource_lock")
	s.refuse([]refusalRow{
		{alice, "DELETE", "/v2/shares/SHARE", "", http.StatusForbidden, "mounted"},
		{alice, "POST", act, `{"soft_delete": null}`, http.StatusForbidden, "tarn lock delete LOCK"},
		{admin, "POST", act, `{"force_delete": null}`, http.StatusForbidden, "locked"},
		{admin, "POST", act, `{"unmanage": null}`, http.StatusForbidden, "locked"},
		{bob, "GET", locks + "/LOCK", "", http.StatusOK, "lock_context:user"},
		{bob, "DELETE", locks + "/LOCK", "", http.StatusForbidden, "only that user"},
		{bob, "PUT", locks + "/LOCK", `{"resource_lock": {"lock_reason": "x"}}`, http.StatusForbidden, "only that user"},
		{alice, "PUT", locks + "/LOCK", `{"resource_lock": {"lock_reason": null}}`, http.StatusOK, "lock_reason:<nil>"},
		{alice, "PUT", locks + "/LOCK", `{"resource_lock": {"resource_action": "show"}}`, http.StatusBadRequest, "access rule"},
		{alice, "PUT", locks + "/LOCK", `{"resource_lock": {"resource_id": "RULE"}}`, http.StatusBadRequest, "cannot be changed"},
		{alice, "PUT", locks + "/LOCK", `{"resource_lock": {"lock_reason": "` + strings.Repeat("é", 1024) + `"}}`, http.StatusBadRequest, "1023"},
		{stranger, "GET", locks + "/LOCK", "", http.StatusNotFound, ""},
		{stranger, "DELETE", locks + "/LOCK", "", http.StatusNotFound, ""},
		{stranger, "GET", locks + "?all_projects=1", "", http.StatusOK, "resource_locks:[]"},
		{stranger, "POST", locks, `{"resource_lock": {"resource_id": "SHARE"}}`, http.StatusBadRequest, "nothing with this"},
		{alice, "DELETE", locks + "/LOCK", "", http.StatusNoContent, ""},
		{alice, "DELETE", "/v2/shares/SHARE", "", http.StatusForbidden, "locked"}, // by its rule

		{alice, "GET", "/v2/share-access-rules/RULE", "", http.StatusOK, "192.0.2.1"},
		{admin, "GET", "/v2/share-access-rules/RULE", "", http.StatusOK, "192.0.2.1"},
		{bob, "GET", "/v2/share-access-rules/RULE", "", http.StatusOK, "access_to:******"},
		{bob, "PUT", "/v2/share-access-rules/RULE", `{"update_access": {"access_level": "rw"}}`, http.StatusOK, "access_to:******"},
		{bob, "GET", "/v2/share-access-rules?share_id=SHARE&access_to=192.0.2.1", "", http.StatusOK, "access_list:[]"},
		{bob, "POST", locks, `{"resource_lock": {"resource_id": "RULE", "resource_type": "access_rule", "resource_action": "show"}}`, http.StatusConflict, "already"},
		{alice, "POST", act, `{"deny_access": {"access_id": "RULE"}}`, http.StatusForbidden, "locked"},
		{alice, "POST", act, `{"deny_access": {"access_id": "RULE", "unrestrict": true}}`, http.StatusForbidden, "BOBS"},
		{alice, "GET", locks + "?resource_id=RULE&resource_action=delete&with_count=true", "", http.StatusOK, "count:2"},
		{admin, "DELETE", locks + "/BOBS", "", http.StatusNoContent, ""},
		{alice, "POST", act, `{"deny_access": {"access_id": "RULE", "unrestrict": true}}`, http.StatusAccepted, ""},
		{alice, "DELETE", "/v2/shares/SHARE", "", http.StatusAccepted, ""},
		{alice, "POST", locks, `{"resource_lock": {"resource_id": "SHARE"}}`, http.StatusConflict, "deleting"},
	}, "SHARE", share, "LOCK", lock, "RULE", rule, "BOBS", bobs)
	ask{alice, "2.80", "GET", locks, "", http.StatusNotFound, ""}.check(t)
}

// TestManilaPublicSharesAndSnapshotInstances also has the filters by extra specs.
func TestManilaPublicSharesAndSnapshotInstances(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	share, active, copied, snapshot := s.replicated("web", map[string]string{"replication_type": "readable", "snapshot_support": "true"})
	first, _ := s.FSM.View().InstanceOn(snapshot, active)
	second, _ := s.FSM.View().InstanceOn(snapshot, copied)
	admin, stranger := s.manila(t, ""), s.manila(t, "blue")
	const reset = `{"reset_status": {"status": "error"}}`
	s.refuse([]refusalRow{
		{stranger, "GET", "/v2/shares?is_public=True", "", http.StatusOK, "shares:[]"},
		{admin, "PUT", "/v2/shares/SHARE", `{"share": {"is_public": true}}`, http.StatusOK, ""},
		{stranger, "GET", "/v2/shares?is_public=True", "", http.StatusOK, "SHARE"},
		{stranger, "GET", "/v2/shares", "", http.StatusOK, "shares:[]"},
		{admin, "GET", "/v2/shares?is_public=True&with_count=1", "", http.StatusOK, "count:1"},
		{admin, "GET", "/v2/shares?extra_specs={'replication_type':'readable'}", "", http.StatusOK, "SHARE"},
		{admin, "GET", "/v2/shares?extra_specs={'replication_type':'dr'}", "", http.StatusOK, "shares:[]"},
		{admin, "POST", "/v2/snapshots/SNAP/action", `{"allow_access": {}}`, http.StatusBadRequest, "mount_snapshot_support"},
		{admin, "GET", "/v2/snapshots/SNAP/access-list", "", http.StatusOK, "snapshot_access_list:[]"},
		{stranger, "POST", "/v2/snapshot-instances/FIRST/action", reset, http.StatusForbidden, ""},
		{admin, "POST", "/v2/snapshot-instances/SECOND/action", reset, http.StatusBadRequest, "resync"},
		{admin, "POST", "/v2/snapshot-instances/FIRST/action", reset, http.StatusAccepted, ""},
		{admin, "GET", "/v2/snapshot-instances/FIRST", "", http.StatusOK, "status:error"},
	}, "SHARE", share, "SNAP", snapshot, "FIRST", first.GetId(), "SECOND", second.GetId())
}
