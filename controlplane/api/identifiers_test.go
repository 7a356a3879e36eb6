package api_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// TestNoIdentifierIsEmpty walks all requests: what names a record has to name one. A field
// that may be empty is listed with what it means then; a new request has to do one or the other.
func TestNoIdentifierIsEmpty(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	callers := s.callers(t)
	for _, m := range methods(t) {
		got := post(t, callers(m), s.Addr, procedure(m), dynamicpb.NewMessage(m.Input()))
		for i := range m.Input().Fields().Len() {
			field := m.Input().Fields().Get(i)
			name := string(field.Name())
			if field.Kind() != protoreflect.StringKind || name != "id" && !strings.HasSuffix(name, "_id") {
				continue
			}
			if _, may := mayBeEmpty()[string(m.Name())+"."+name]; may {
				continue
			}
			if got.code != connect.CodeInvalidArgument.String() || !got.violates(name) {
				t.Errorf("%s.%s may be empty, and nothing says what that means: %s", m.Name(), name, got.message)
			}
		}
	}
}

// mayBeEmpty says what it means that an identifier is left out.
func mayBeEmpty() map[string]string {
	const minted, any, all, own = "the record gets a new one", "whichever it is", "no filter", "the caller's, or of the whole project"
	return map[string]string{
		"CreateShareType.id": minted, "CreateShare.id": minted, "ManageShare.id": minted, "CreateReplica.id": minted, "CheckReplica.id": minted,
		"CreateSnapshot.id": minted, "ManageSnapshot.id": minted, "AllowAccess.id": minted, "CreateUser.id": minted,
		"CreateAddressPool.id": minted, "CreateShareNetwork.id": minted, "UpdateAddressPool.id": "the pool of the name",
		"CreateLock.id": minted, "CreateLock.access_rule_id": "the share itself", "ListLocks.share_id": all,
		"PromoteReplica.op_id": minted, "CheckPromotion.op_id": minted, "ReadBackup.id": minted, "Rebalance.host_id": "it has to be",

		"CreateShare.snapshot_id": "an empty share", "CreateShare.from_share_id": "an empty share",
		"PreviewShareEncryption.snapshot_id": "an empty share", "PreviewShareEncryption.from_share_id": "an empty share",
		"PreviewShareEncryption.id": minted, "PreviewReplicaEncryption.id": minted,
		"CreateUser.project_id": "an operator", "TestPolicy.project_id": "in no project", "CreateJoinToken.project_id": "a machine", "CreateJoinToken.node_id": "a new identity",
		"CancelPromotion.op_id": any, "GetPromotion.share_id": any, "GetDivergentCopy.host_id": any, "PurgeDivergentCopy.host_id": any,

		"ListShares.group_id": all, "ListShares.share_type_id": all, "ListShares.snapshot_id": all, "ListReplicas.share_id": all,
		"ListDivergentCopies.share_id": all, "ListDivergentCopies.replica_id": all, "ListUnknownReplicas.share_id": all,
		"ListSnapshots.share_id": all, "ListSnapshotInstances.snapshot_id": all, "ListSnapshotInstances.share_id": all,
		"ListMessages.resource_id": all, "ListMessages.action_id": all, "ListMessages.detail_id": all, "ListEvents.share_id": all,
		"ListAuditRecords.object_id": all, "ListUsers.project_id": all,

		"GetQuota.project_id": own, "GetQuota.user_id": own, "GetQuota.share_type_id": own,
		"ResetQuota.project_id": own, "ResetQuota.user_id": own, "ResetQuota.share_type_id": own,
		"UpdateQuota.project_id": "the defaults of all", "UpdateQuota.user_id": own, "UpdateQuota.share_type_id": own,
	}
}
