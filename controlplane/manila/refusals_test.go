package manila_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// refusalRow is a request, and the code and a word of its refusal.
type refusalRow struct {
	as                 *rest
	method, path, body string
	code               int
	word               string
}

func (s *server) refuse(rows []refusalRow, ids ...string) {
	s.T.Helper()
	replace := strings.NewReplacer(ids...)
	for _, r := range rows {
		path, body := replace.Replace(r.path), replace.Replace(r.body)
		code, _, out := r.as.do(r.method, path, body)
		if text := fmt.Sprint(out); code != r.code || !strings.Contains(text, replace.Replace(r.word)) {
			s.T.Errorf("%s %s %s: %d %s, want %d with %q", r.method, path, body, code, text, r.code, r.word)
		}
	}
}

// replicated is a share with a second replica and a snapshot, under the name of its type.
func (s *server) replicated(name string, specs map[string]string) (share, active, copied, snapshot string) {
	s.T.Helper()
	op := s.Operator()
	specs["driver_handles_share_servers"] = "false"
	kind, err := op.ShareTypes.CreateShareType(s.T.Context(), &tarnv1.CreateShareTypeRequest{Name: name, ExtraSpecs: specs})
	if err != nil {
		s.T.Fatal(err)
	}
	share = s.AddShare(op, kind, name).GetId()
	snap, err := op.Snapshots.CreateSnapshot(s.T.Context(), &tarnv1.CreateSnapshotRequest{ShareId: share})
	if err != nil {
		s.T.Fatal(err)
	}
	r, err := op.Replicas.CreateReplica(s.T.Context(), &tarnv1.CreateReplicaRequest{ShareId: share})
	if err != nil {
		s.T.Fatal(err)
	}
	stored, _ := s.FSM.View().Share(share)
	return share, stored.GetFencing().GetOwnerReplicaId(), r.GetId(), snap.GetId()
}

// TestManilaRefusals: each refusal of Manila that can occur, by code and message.
func TestManilaRefusals(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for name, zone := range map[string]string{"one": "a", "two": "b", "three": "c"} {
		s.AddHost(name, zone)
	}
	op, admin, member := s.Operator(), s.manila(t, ""), s.manila(t, "default")
	share, active, copied, snapshot := s.replicated("gold", map[string]string{
		"replication_type": "readable", "snapshot_support": "true", "revert_to_snapshot_support": "true", "availability_zones": "a,b",
	})
	plainType, err := op.ShareTypes.CreateShareType(t.Context(), &tarnv1.CreateShareTypeRequest{Name: "plain", ExtraSpecs: map[string]string{"driver_handles_share_servers": "false"}})
	if err != nil {
		t.Fatal(err)
	}
	plain, gone := s.AddShare(op, plainType, "plain"), s.AddShare(op, s.AddShareType(op, "silver"), "gone")
	if _, err := op.Snapshots.CreateSnapshot(t.Context(), &tarnv1.CreateSnapshotRequest{ShareId: gone.GetId()}); err != nil {
		t.Fatal(err)
	}
	rule, err := op.AccessRules.AllowAccess(t.Context(), &tarnv1.AllowAccessRequest{ShareId: plain.GetId(), AccessTo: "192.0.2.1"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := op.Shares.SoftDeleteShare(t.Context(), &tarnv1.SoftDeleteShareRequest{Id: gone.GetId()}); err != nil {
		t.Fatal(err)
	}
	const none = "00000000-0000-4000-8000-000000000000"
	ids := []string{"{share}", share, "{active}", active, "{copy}", copied, "{snapshot}", snapshot, "{plain}", plain.GetId(), "{gone}", gone.GetId(), "{none}", none, "{rule}", rule.GetId()}
	const (
		replicas, shares, snapshots          = "/v2/share-replicas", "/v2/shares", "/v2/snapshots"
		ofCopy, ofActive, ofShare            = replicas + "/{copy}/action", replicas + "/{active}/action", shares + "/{share}/action"
		bad, forbidden, unknown, conflicting = http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound, http.StatusConflict
		misshapen, tooMuch                   = http.StatusUnprocessableEntity, http.StatusRequestEntityTooLarge
	)
	s.refuse([]refusalRow{
		{member, "POST", ofCopy, `{"promote": null}`, bad, "creating"},
		{member, "POST", shares + "/{share}/action", `{"revert": {"snapshot_id": "{snapshot}"}}`, conflicting, "snapshot"},
		{member, "DELETE", snapshots + "/{snapshot}", "", bad, "creating"},
	}, ids...)
	s.MakeAvailable(share)
	s.refuse([]refusalRow{
		// create a replica
		{member, "POST", replicas, `{}`, misshapen, "share_replica"},
		{member, "POST", replicas, `{"share_replica": {}}`, bad, "share_id"},
		{member, "POST", replicas, `{"share_replica": {"share_id": ""}}`, bad, "share_id"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{none}"}}`, unknown, "share"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "nonsense"}}`, unknown, "this id"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{gone}"}}`, forbidden, "softly"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{plain}"}}`, bad, "replication_type"},
		{admin, "POST", replicas, `{"share_replica": {"share_id": "{share}", "scheduler_hints": {"same_host": "x"}}}`, bad, "only_host"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{share}", "availability_zone": "nowhere"}}`, bad, "another zone"},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{share}", "availability_zone": "c"}}`, bad, "zone"}, // its type has a and b
		{member, "POST", replicas, `{"share_replica": {"share_id": "{share}", "metadata": {"a": ""}}}`, bad, "metadata"},

		// delete a replica
		{member, "DELETE", replicas + "/{none}", "", unknown, "replica"},
		{member, "DELETE", replicas + "/{active}", "", bad, "active"},
		{admin, "POST", ofActive, `{"force_delete": null}`, bad, "active"},

		// promote
		{member, "POST", replicas + "/{none}/action", `{"promote": null}`, unknown, "replica"},
		{member, "POST", ofCopy, `{"promote": {"quiesce_wait_time": 0}}`, bad, "quiesce_wait_time"},
		{member, "POST", ofCopy, `{"promote": {"quiesce_wait_time": "-1"}}`, bad, "quiesce_wait_time"},
		{admin, "POST", ofCopy, `{"promote": {"quiesce_wait_time": 36028797018963968}}`, bad, "quiesce_wait_time"},
		{member, "POST", ofCopy, `{"promote": null}`, forbidden, "out_of_sync"},

		// resync and reset a replica
		{member, "POST", ofCopy, `{"resync": null}`, forbidden, "policy"},
		{admin, "POST", replicas + "/{none}/action", `{"resync": null}`, unknown, "replica"},
		{member, "POST", ofCopy, `{"reset_status": {"status": "error"}}`, forbidden, "policy"},
		{admin, "POST", replicas + "/{none}/action", `{"reset_status": {"status": "error"}}`, unknown, "replica"},
		{admin, "POST", ofCopy, `{"reset_status": {}}`, bad, "status"},
		{admin, "POST", ofCopy, `{"reset_status": {"status": "replication_change"}}`, bad, "status"},
		{member, "POST", ofCopy, `{"reset_replica_state": {"replica_state": "error"}}`, forbidden, "policy"},
		{admin, "POST", replicas + "/{none}/action", `{"reset_replica_state": {"replica_state": "error"}}`, unknown, "replica"},
		{admin, "POST", ofCopy, `{"reset_replica_state": {"replica_state": "nonsense"}}`, bad, "replica_state"},
		{admin, "POST", ofActive, `{"reset_replica_state": {"replica_state": "error"}}`, bad, "active"},

		// delete and unmanage a share with replicas or snapshots, and a snapshot of it
		{member, "DELETE", shares + "/{gone}", "", forbidden, "snapshots"},
		{admin, "POST", shares + "/{gone}/action", `{"unmanage": null}`, forbidden, "snapshots"},
		{member, "DELETE", shares + "/{share}", "", conflicting, "replicas"},
		{admin, "POST", ofShare, `{"force_delete": null}`, conflicting, "replicas"},
		{admin, "POST", ofShare, `{"unmanage": null}`, conflicting, "replicas"},
		{admin, "POST", snapshots + "/manage", `{"snapshot": {"share_id": "{share}", "provider_location": "monday"}}`, conflicting, "replicas"},
		{admin, "POST", snapshots + "/{snapshot}/action", `{"unmanage": null}`, conflicting, "replicas"},

		// extend and shrink
		{member, "POST", ofShare, `{"extend": {"new_size": 2}}`, bad, "larger"},
		{member, "POST", ofShare, `{"extend": {"new_size": 100000}}`, forbidden, "gigabytes"},
		{member, "POST", ofShare, `{"shrink": {"new_size": 2}}`, bad, "smaller"},

		// snapshots
		{member, "POST", snapshots, `{}`, misshapen, "snapshot"},
		{member, "POST", snapshots, `{"snapshot": {"share_id": "{plain}"}}`, misshapen, "snapshot_support"},
		{member, "POST", snapshots, `{"snapshot": {"share_id": "{gone}"}}`, forbidden, "softly"},
		{member, "DELETE", snapshots + "/{none}", "", unknown, "snapshot"},
		{member, "POST", shares + "/{plain}/action", `{"revert": {"snapshot_id": "{snapshot}"}}`, bad, "{snapshot}"},
		{member, "POST", ofShare, `{"revert": {"snapshot_id": "{none}"}}`, bad, "{none}"},
		{member, "POST", shares + "/{none}/action", `{"revert": {"snapshot_id": "{snapshot}"}}`, unknown, "share"},

		// access
		{member, "POST", ofShare, `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.1", "access_level": "rwx"}}`, bad, "access_level"},
		{member, "POST", ofShare, `{"allow_access": {"access_type": "user", "access_to": "ann"}}`, bad, "access_type"},
		{member, "POST", ofShare, `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.256"}}`, bad, "access_to"},
		{member, "POST", shares + "/{gone}/action", `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.1"}}`, forbidden, "softly"},
		{member, "POST", ofShare, `{"deny_access": {"access_id": "{none}"}}`, unknown, "access rule"},
		{member, "POST", ofShare, `{"deny_access": {"access_id": "{rule}"}}`, unknown, "{rule}"},
		{member, "POST", shares + "/{plain}/action", `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.1"}}`, bad, "exists"},

		// shares in another status than available
		{admin, "POST", ofShare, `{"reset_status": {"status": "error"}}`, http.StatusAccepted, ""},
		{member, "POST", replicas, `{"share_replica": {"share_id": "{share}"}}`, bad, "available"},
		{member, "POST", snapshots, `{"snapshot": {"share_id": "{share}"}}`, bad, "error"},
		{member, "POST", ofShare, `{"extend": {"new_size": 3}}`, bad, "error"},
		{member, "POST", ofShare, `{"shrink": {"new_size": 1}}`, bad, "error"},
		{member, "POST", ofShare, `{"revert": {"snapshot_id": "{snapshot}"}}`, conflicting, "error"},
		{admin, "POST", shares + "/{plain}/action", `{"reset_status": {"status": "creating"}}`, http.StatusAccepted, ""},
		{member, "DELETE", shares + "/{plain}", "", forbidden, "creating"},
		{member, "POST", shares + "/{plain}/action", `{"soft_delete": null}`, forbidden, "creating"},
		{admin, "POST", shares + "/{plain}/action", `{"unmanage": null}`, forbidden, "creating"},
	}, ids...)
	// There are no share networks, groups, migration, transfers and backups to refuse anything for.
}

// TestManilaReplicaStates: a replica is read in each of its states.
func TestManilaReplicaStates(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	s.AddHost("three", "az3")
	admin, member := s.manila(t, ""), s.manila(t, "default")
	owner := s.Fencing(share).GetOwnerReplicaId()
	const replica, reset = "/v2/share-replicas/{copy}", `{"reset_replica_state": {"replica_state": "`
	s.refuse([]refusalRow{
		{member, "GET", "/v2/share-replicas/" + owner, "", http.StatusOK, "replica_state:active"},
		{member, "GET", replica, "", http.StatusOK, "replica_state:out_of_sync"},
		{admin, "POST", replica + "/action", reset + `in_sync"}}`, http.StatusAccepted, ""},
		{member, "GET", replica, "", http.StatusOK, "replica_state:out_of_sync"}, // as measured
	}, "{copy}", r.GetId())
	s.MarkInSync(r.GetId())
	s.refuse([]refusalRow{
		{member, "GET", replica, "", http.StatusOK, "replica_state:in_sync"},
		{admin, "POST", replica + "/action", reset + `error"}}`, http.StatusAccepted, ""},
		{member, "GET", replica, "", http.StatusOK, "replica_state:error"},
		{member, "POST", replica + "/action", `{"promote": null}`, http.StatusForbidden, "error"},

		{admin, "PUT", "/v2/quota-sets/default", `{"quota_set": {"share_replicas": 2, "snapshots": 0}}`, http.StatusOK, ""},
		{member, "POST", "/v2/share-replicas", `{"share_replica": {"share_id": "{share}"}}`, http.StatusRequestEntityTooLarge, "share_replicas"},
		{member, "POST", "/v2/snapshots", `{"snapshot": {"share_id": "{share}"}}`, http.StatusRequestEntityTooLarge, "snapshots"},
	}, "{share}", share.GetId(), "{copy}", r.GetId())
}

// TestManilaSpellings: filters, sort keys and values as the clients send them.
func TestManilaSpellings(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "a")
	s.AddHost("two", "b")
	share, _, _, snapshot := s.replicated("web", map[string]string{"replication_type": "readable", "snapshot_support": "true"})
	admin, stranger := s.manila(t, ""), s.manila(t, "blue")
	stranger.version = "2.46"
	const ok = http.StatusOK
	s.refuse([]refusalRow{
		{admin, "GET", "/v2/shares?all_tenants=1&project_id=default", "", ok, "SHARE"},
		{admin, "GET", "/v2/shares?all_tenants=1&project_id=Default", "", ok, "shares:[]"},
		{admin, "GET", "/v2/shares?user_id=nobody", "", ok, "shares:[]"},
		{admin, "GET", "/v2/snapshots?all_tenants=1&project_id=blue", "", ok, "snapshots:[]"},
		{admin, "GET", "/v2/shares?display_name~=x", "", ok, "shares:[]"},
		{admin, "GET", "/v2/shares?status=odd&with_count=1", "", ok, "count:0"},
		{admin, "GET", "/v2/shares?sort_key=share_type_id", "", ok, "SHARE"},
		{admin, "GET", "/v2/shares?sort_key=updated_at", "", ok, "SHARE"},
		{admin, "GET", "/v2/snapshots?sort_key=display_name", "", ok, "SNAP"},
		{admin, "GET", "/v2/types?extra_specs={'replication_type':'dr'}", "", ok, "share_types:[]"},
		{admin, "GET", "/v2/share_instances?export_location_path=x", "", ok, "share_instances:[]"},
		{admin, "POST", "/v2/shares/SHARE/action", `{"allow_access": {"access_type": "ip", "access_to": "192.0.2.1/32"}}`, ok, "192.0.2.1/32"},
		{admin, "GET", "/v2/share-access-rules?share_id=SHARE", "", ok, "192.0.2.1/32"},
		{admin, "PUT", "/v2/shares/SHARE", `{"share": {"display_name": null, "is_public": true}}`, ok, " name:<nil>"},
		{stranger, "GET", "/v2/shares/SHARE/export_locations", "", ok, ""},
		{admin, "POST", "/v2/shares", `{"share": {"size": 1, "share_proto": "NFS", "share_type": "web", "share_network_id": "", "availability_zone": "x"}}`, http.StatusNotFound, "zone x"},
		{admin, "GET", "/v2/share-networks/x/subnets", "", http.StatusNotFound, "share network"},
	}, "SHARE", share, "SNAP", snapshot)
}
