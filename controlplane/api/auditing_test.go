package api_test

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/audit"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// destructiveMethods are those that take something away or give rights away: written
// down apart from the function that it checks.
func destructiveMethods() []string {
	return []string{
		"DeleteShare", "DeleteReplica", "DeleteSnapshot", "DeleteShareType", "PurgeDivergentCopy", "PurgeUnknownReplica", "ResetShareStatus", "ResetReplicaStatus",
		"ResetReplicaState", "ResetSnapshotStatus", "ResetQuota", "PromoteReplica", "RemoveHost", "RemoveLostHost", "RemoveRaftServer", "TakeOver", "RemoveProjectAccess",
		"DeleteAddressPool", "DeleteShareNetwork", "DeleteShareServer", "RemoveSubnet",
		"UnmanageShare", "UnmanageReplica", "UnmanageSnapshot", "ShrinkShare", "CreateJoinToken", "DenyAccess", "CreateUser", "RevokeUser",
		"DismissUnknownReplica", "RenewUser", "RevokeJoinToken", "DeleteLock", "DeleteReceiver", "SoftDeleteShare", "RevertShare",
	}
}

// TestNoDestructiveCallWithoutAudit fills the disk under the audit file: no call that
// destroys anything reaches the log, all others work, and afterwards they do too.
func TestNoDestructiveCallWithoutAudit(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	web := apitest.HTTPClient(t, s.TLS(apitest.OperatorSubject()))
	s.AddHost("one", "az1")
	kind := s.AddShareType(op, "gold")
	share := s.AddShare(op, kind, "docs")
	s.Auditor.Take()
	s.Auditor.SetFull(true)
	before := s.Log.Proposals()
	for _, m := range methods(t) {
		if !slices.Contains(destructiveMethods(), string(m.Name())) {
			continue
		}
		req := dynamicpb.NewMessage(m.Input())
		if f := m.Input().Fields().ByName("id"); f != nil {
			req.Set(f, protoreflect.ValueOfString(share.GetId()))
		}
		got := post(t, web, s.Addr, procedure(m), req)
		// What is malformed is refused before; nothing else may get further.
		if got.code != connect.CodeFailedPrecondition.String() && got.code != connect.CodeInvalidArgument.String() {
			t.Errorf("%s: %s %s", m.FullName(), got.code, got.message)
		}
		if strings.Contains(got.message, "canary") {
			t.Errorf("%s shows what is for the log: %s", m.FullName(), got.message)
		}
	}
	_, err := op.Shares.DeleteShare(t.Context(), &tarnv1.DeleteShareRequest{Id: share.GetId()})
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "audit file") {
		t.Errorf("delete: %v", err)
	}
	if s.Log.Proposals() != before {
		t.Error("a destructive call reached the log")
	}
	if _, err := op.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()}); err != nil {
		t.Errorf("reading: %v", err)
	}
	s.Auditor.SetFull(false)
	if _, err := op.Shares.DeleteShare(t.Context(), &tarnv1.DeleteShareRequest{Id: share.GetId()}); err != nil {
		t.Errorf("with space again: %v", err)
	}
	if got := s.Auditor.Take(); len(got) != 1 || got[0].Kind != audit.KindIntent || !strings.Contains(got[0].Details, share.GetId()) {
		t.Errorf("intent: %+v", got)
	}
}

// TestEveryDestructiveMethodIsCalledSo: a new method of such a name needs a line above.
func TestEveryDestructiveMethodIsCalledSo(t *testing.T) {
	t.Parallel()
	for _, m := range methods(t) {
		for _, verb := range []string{"Delete", "Purge", "Reset", "Promote", "Remove", "Unmanage", "Revoke", "Destroy", "Force"} {
			if strings.HasPrefix(string(m.Name()), verb) && m.Name() != "DeleteMessage" && !slices.Contains(destructiveMethods(), string(m.Name())) {
				t.Errorf("%s is missing", m.Name())
			}
		}
	}
}

func TestRefusalsAreNoted(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	user := s.Member("blue")
	s.Auditor.Take()
	_, err := user.Hosts.ListHosts(t.Context(), &tarnv1.ListHostsRequest{})
	wantCode(t, err, connect.CodePermissionDenied)
	post(t, apitest.HTTPClient(t, s.AnonymousTLS()), s.Addr, "/tarn.v1.ShareService/ListShares", &tarnv1.ListSharesRequest{})
	_, err = user.Join.Join(t.Context(), joinRequest(t, "tarn1.test."+s.CA.Hash()+"."+strings.Repeat("A", 43)))
	wantCode(t, err, connect.CodePermissionDenied)
	got := s.Auditor.Take()
	if len(got) != 3 {
		t.Fatalf("%d refusals: %+v", len(got), got)
	}
	if got[0].Action != "tarn.v1.HostService/ListHosts" || !strings.HasPrefix(got[0].Actor, "spiffe://test/client/") || got[0].Remote == "" {
		t.Errorf("role: %+v", got[0])
	}
	if got[1].Actor != "nobody" || got[1].Action != "tarn.v1.ShareService/ListShares" {
		t.Errorf("no certificate: %+v", got[1])
	}
	if strings.Contains(got[2].Details, "AAAA") {
		t.Errorf("a token is in the audit file: %+v", got[2])
	}
}

func TestAuditRecordsOverTheAPI(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.AddHost("one", "az1")
	kind := s.AddShareType(op, "gold")
	share := s.AddShare(s.Member("blue"), kind, "docs")
	all, err := op.Operator.ListAuditRecords(t.Context(), &tarnv1.ListAuditRecordsRequest{})
	if err != nil || all.GetHeadSeq() != uint64(len(all.GetRecords())) {
		t.Fatalf("%d records, head %d, %v", len(all.GetRecords()), all.GetHeadSeq(), err)
	}
	if err := audit.VerifyRecords(nil, all.GetRecords()); err != nil {
		t.Error(err)
	}
	mine, err := op.Operator.ListAuditRecords(t.Context(), &tarnv1.ListAuditRecordsRequest{ObjectId: share.GetId(), Limit: 1})
	if err != nil || len(mine.GetRecords()) != 1 || mine.GetRecords()[0].GetAction() != "create_share" || mine.GetRecords()[0].GetProjectId() != "blue" {
		t.Errorf("%v, %v", mine.GetRecords(), err)
	}
	_, err = s.Member("blue").Operator.ListAuditRecords(t.Context(), &tarnv1.ListAuditRecordsRequest{})
	wantCode(t, err, connect.CodePermissionDenied)
}

func joinRequest(t *testing.T, token string) *tarnv1.JoinRequest {
	t.Helper()
	csr, _, err := identity.NewCSR()
	if err != nil {
		t.Fatal(err)
	}
	return &tarnv1.JoinRequest{Token: token, NodeId: uuid.NewString(), Csr: csr}
}
