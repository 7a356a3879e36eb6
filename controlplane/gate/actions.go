package gate

import (
	"maps"
	"slices"

	"tarn/controlplane/client"
	"tarn/controlplane/policy"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

// method holds the authorization data of one procedure: the machine roles that may call it, and the
// policy action that is checked for people.
type method struct {
	procedure string
	machines  grant
	action    string
}

// The built-in rules, which apply unless a policy.yaml overrides them.
const (
	byAll      = "role:reader or role:member or role:operator"
	byMembers  = "role:member or role:operator"
	byOperator = "role:operator"
	// byMonitors is for the addresses of nodes and hosts, which tenants must not see.
	byMonitors = "role:operator or (role:reader and project:" + client.MonitoringProject + ")"
)

// projectAction returns an action that a policy may grant to any role. allow is its built-in rule.
func projectAction(name, allow string) policy.Action {
	return policy.Action{Name: name, Allow: allow, Ceiling: []string{policy.RoleReader, policy.RoleMember, policy.RoleOperator}}
}

// clusterAction returns an action that affects the whole cluster or several projects. A policy can
// grant it to operators only.
func clusterAction(name string) policy.Action {
	return policy.Action{Name: name, Allow: byOperator, Ceiling: []string{policy.RoleOperator}}
}

// Actions that are triggered by a field of a request, in addition to the action of its method.
const (
	actChooseHost    = "share:choose_host"
	actAdoptDataset  = "share_replica:create_from_dataset"
	actPublish       = "share:publish"
	actAllProjects   = "cluster:list_all_projects"
	actFilterHost    = "cluster:filter_by_host"
	actForceShare    = "share:force_delete"
	actForceReplica  = "share_replica:force_delete"
	actForceSnapshot = "share_snapshot:force_delete"
	ActForcePromote  = "share_replica:promote_forced"
	ActFailOver      = "share_replica:fail_over"
	actAttest        = "share_replica:attest_host_is_down"
	actCostlySpecs   = "share:set_costly_specs"
	actSetKeep       = "share_replica:set_keep"
	actApplyType     = "share_type:apply"
	actLock          = "resource_lock:create"
)

// ShowActions maps each kind of record to the action that a caller needs to receive its events.
var ShowActions = map[raftfsm.Kind]string{
	raftfsm.KindShare: "share:show", raftfsm.KindReplica: "share_replica:show", raftfsm.KindSnapshot: "share_snapshot:show",
	raftfsm.KindMessage: "message:show", raftfsm.KindHost: "host:show",
}

// Actions returns every action that a policy.yaml can decide on.
func Actions() []policy.Action {
	seen := map[string]bool{}
	var out []policy.Action
	for _, row := range catalogue() {
		if row.Name != "" && !seen[row.Name] {
			seen[row.Name] = true
			out = append(out, row.Action)
		}
	}
	force, attest := projectAction(ActForcePromote, byOperator), projectAction(actAttest, byOperator)
	force.Reason, force.Second, attest.Reason = true, true, true
	return append(out,
		clusterAction(actChooseHost), clusterAction(actAdoptDataset), clusterAction(actAllProjects), clusterAction(actFilterHost),
		projectAction(actPublish, byOperator), projectAction(actCostlySpecs, byOperator), projectAction(actForceShare, byOperator), projectAction(actForceReplica, byOperator), projectAction(actForceSnapshot, byOperator),
		projectAction(ActFailOver, byMembers), force, attest)
}

// row is one entry of the catalogue of procedures. A row without an action is not subject to the
// policy: the roles in machines alone decide.
type row struct {
	policy.Action
	procedure string
	machines  grant
}

func catalogue() []row {
	rows := []row{
		{procedure: tarnv1connect.JoinServiceJoinProcedure, machines: anonymous | authenticated},
		{procedure: tarnv1connect.JoinServiceRenewEndedProcedure, machines: anonymous | authenticated},
		{procedure: tarnv1connect.JoinServiceRenewProcedure, machines: authenticated},
		{procedure: tarnv1connect.AgentServiceRegisterProcedure, machines: agent | Offsite},
		{procedure: tarnv1connect.AgentServiceAssignmentsProcedure, machines: agent | Offsite},
		{procedure: tarnv1connect.AgentServiceReportProcedure, machines: agent | Offsite},
		{procedure: tarnv1connect.AgentServiceAwaitInquiryProcedure, machines: agent | Offsite},
		{procedure: tarnv1connect.AgentServiceRenewLeaseProcedure, machines: agent | Offsite},
		{procedure: tarnv1connect.AgentServiceLeaveProcedure, machines: agent},
		{procedure: tarnv1connect.OperatorServiceHelloProcedure, machines: ControlNode},
		{procedure: tarnv1connect.OperatorServiceExchangeGossipProcedure, machines: ControlNode},
		{procedure: tarnv1connect.OperatorServiceExchangeDiscardedLogsProcedure, machines: ControlNode},
		{procedure: tarnv1connect.MonitoringServiceGetScrapeTargetProcedure, machines: ControlNode},
		{projectAction("monitoring:list_targets", byMonitors), tarnv1connect.MonitoringServiceListScrapeTargetsProcedure, 0},
		{clusterAction("gossip:show"), tarnv1connect.OperatorServiceGetGossipKeysProcedure, 0},
		{clusterAction("gossip:rotate"), tarnv1connect.OperatorServiceRotateGossipKeyProcedure, 0},
		{projectAction("cluster:status", byAll), tarnv1connect.OperatorServiceGetStatusProcedure, agent | ControlNode},
		{clusterAction("raft:list"), tarnv1connect.OperatorServiceListRaftServersProcedure, 0},
		{clusterAction("raft:list"), tarnv1connect.OperatorServiceGetNodeProcedure, agent | ControlNode | Offsite},
		{clusterAction("raft:remove"), tarnv1connect.OperatorServiceTakeOverProcedure, 0},
		{clusterAction("raft:remove"), tarnv1connect.OperatorServiceCheckTakeOverProcedure, 0},
		{clusterAction("raft:add"), tarnv1connect.OperatorServiceAddRaftServerProcedure, ControlNode},
		{clusterAction("raft:remove"), tarnv1connect.OperatorServiceRemoveRaftServerProcedure, 0},
		{clusterAction("cluster:backup"), tarnv1connect.OperatorServiceReadBackupProcedure, Offsite},
		{clusterAction("audit:list"), tarnv1connect.OperatorServiceListAuditRecordsProcedure, 0},
		{clusterAction("user:create"), tarnv1connect.OperatorServiceCreateUserProcedure, 0},
		{clusterAction("user:list"), tarnv1connect.OperatorServiceListUsersProcedure, 0},
		{clusterAction("user:revoke"), tarnv1connect.OperatorServiceRevokeUserProcedure, 0},
		{clusterAction("user:renew"), tarnv1connect.OperatorServiceRenewUserProcedure, 0},
		{clusterAction("policy:test"), tarnv1connect.OperatorServiceTestPolicyProcedure, 0},
		{procedure: tarnv1connect.OperatorServiceGetCurrentUserProcedure, machines: readers},
		{procedure: tarnv1connect.PermissionServiceGetPermissionsProcedure, machines: readers},
		{clusterAction("receiver:add"), tarnv1connect.NotificationServiceAddReceiverProcedure, 0},
		{clusterAction("receiver:list"), tarnv1connect.NotificationServiceListReceiversProcedure, 0},
		{clusterAction("receiver:test"), tarnv1connect.NotificationServiceTestReceiverProcedure, 0},
		{clusterAction("receiver:delete"), tarnv1connect.NotificationServiceDeleteReceiverProcedure, 0},
		{clusterAction("join_token:create"), tarnv1connect.OperatorServiceCreateJoinTokenProcedure, 0},
		{clusterAction("join_token:list"), tarnv1connect.OperatorServiceListJoinTokensProcedure, 0},
		{clusterAction("join_token:revoke"), tarnv1connect.OperatorServiceRevokeJoinTokenProcedure, 0},
	}
	rows = append(rows, clusterRows()...)
	rows = append(rows, shareRows()...)
	rows = append(rows, networkRows()...)
	return append(rows, recordRows()...)
}

// clusterRows returns the procedures that administer share types, quotas, hosts and adoptions.
func clusterRows() []row {
	return []row{
		{clusterAction("share_type:create"), tarnv1connect.ShareTypeServiceCreateShareTypeProcedure, 0},
		{clusterAction("share_type:update"), tarnv1connect.ShareTypeServiceUpdateShareTypeProcedure, 0},
		{clusterAction("share_type:delete"), tarnv1connect.ShareTypeServiceDeleteShareTypeProcedure, 0},
		{clusterAction("share_type:set_extra_specs"), tarnv1connect.ShareTypeServiceSetExtraSpecsProcedure, 0},
		{clusterAction("share_type:unset_extra_specs"), tarnv1connect.ShareTypeServiceUnsetExtraSpecsProcedure, 0},
		{clusterAction("share_type:add_project_access"), tarnv1connect.ShareTypeServiceAddProjectAccessProcedure, 0},
		{clusterAction("share_type:remove_project_access"), tarnv1connect.ShareTypeServiceRemoveProjectAccessProcedure, 0},
		{clusterAction(actApplyType), tarnv1connect.ShareTypeServiceApplyShareTypePreviewProcedure, 0},
		{clusterAction(actApplyType), tarnv1connect.ShareTypeServiceApplyShareTypeProcedure, 0},
		{clusterAction("quota:update"), tarnv1connect.QuotaServiceUpdateQuotaProcedure, 0},
		{clusterAction("quota:reset"), tarnv1connect.QuotaServiceResetQuotaProcedure, 0},
		{clusterAction("host:show"), tarnv1connect.HostServiceGetHostProcedure, 0},
		{clusterAction("host:list"), tarnv1connect.HostServiceListHostsProcedure, 0},
		{clusterAction("host:enable"), tarnv1connect.HostServiceEnableHostProcedure, 0},
		{clusterAction("host:disable"), tarnv1connect.HostServiceDisableHostProcedure, 0},
		{clusterAction("host:drain"), tarnv1connect.HostServiceDrainHostProcedure, 0},
		{clusterAction("host:preview_failover"), tarnv1connect.HostServicePreviewFailoverProcedure, 0},
		{clusterAction("host:failover"), tarnv1connect.HostServiceFailOverHostProcedure, 0},
		{clusterAction("host:drain"), tarnv1connect.HostServiceReplaceHostProcedure, 0},
		{clusterAction("host:failover"), tarnv1connect.HostServiceFailOverZoneProcedure, 0},
		{clusterAction("host:drain"), tarnv1connect.HostServiceEvacuateProcedure, 0},
		{clusterAction("host:drain"), tarnv1connect.HostServiceFailBackProcedure, 0},
		{clusterAction("host:drain"), tarnv1connect.HostServiceRebalanceProcedure, 0},
		{clusterAction("host:list"), tarnv1connect.HostServiceListZonesProcedure, 0},
		{clusterAction("host:remove"), tarnv1connect.HostServiceRemoveHostProcedure, 0},
		{clusterAction("host:remove"), tarnv1connect.HostServiceRemoveLostHostProcedure, 0},
		{clusterAction("pool:list"), tarnv1connect.HostServiceListPoolsProcedure, 0},
		{projectAction("availability_zone:list", byAll), tarnv1connect.HostServiceListAvailabilityZonesProcedure, 0},
		{clusterAction("share:manage"), tarnv1connect.ShareServiceManageShareProcedure, 0},
		{clusterAction("share:manage"), tarnv1connect.ShareServiceManageSharePreviewProcedure, 0},
		{clusterAction("share:manage"), tarnv1connect.ShareServiceReplicateDatasetProcedure, 0},
		{clusterAction("share:unmanage"), tarnv1connect.ShareServiceUnmanageShareProcedure, 0},
		{clusterAction("share_replica:manage"), tarnv1connect.ReplicaServiceManageReplicaPreviewProcedure, 0},
		{clusterAction("share_replica:unmanage"), tarnv1connect.ReplicaServiceUnmanageReplicaProcedure, 0},
		{clusterAction("share_snapshot:manage"), tarnv1connect.SnapshotServiceManageSnapshotProcedure, 0},
		{clusterAction("share_snapshot:unmanage"), tarnv1connect.SnapshotServiceUnmanageSnapshotProcedure, 0},
	}
}

// shareRows returns the procedures for shares and replicas.
func shareRows() []row {
	return []row{
		{projectAction("share:show", byAll), tarnv1connect.ShareServiceGetShareProcedure, 0},
		{projectAction("share:show", byAll), tarnv1connect.MonitoringServiceGetLagHistoryProcedure, 0},
		{projectAction("share:list", byAll), tarnv1connect.ShareServiceListSharesProcedure, 0},
		{projectAction("share:list_export_locations", byAll), tarnv1connect.ShareServiceListShareExportLocationsProcedure, 0},
		{projectAction("share:show_retention", byAll), tarnv1connect.ShareServiceGetShareRetentionProcedure, 0},
		{projectAction("share:show_history", byAll), tarnv1connect.ShareServiceGetShareHistoryProcedure, 0},
		{projectAction("share:create", byMembers), tarnv1connect.ShareServiceCreateShareProcedure, 0},
		{projectAction("share:create", byMembers), tarnv1connect.ShareServicePreviewShareEncryptionProcedure, 0},
		{projectAction("share:update", byMembers), tarnv1connect.ShareServiceUpdateShareProcedure, 0},
		{projectAction("share:set_extra_specs", byMembers), tarnv1connect.ShareServiceSetShareSpecsProcedure, 0},
		{projectAction("share:delete", byMembers), tarnv1connect.ShareServiceDeleteShareProcedure, 0},
		{projectAction("share:soft_delete", byMembers), tarnv1connect.ShareServiceSoftDeleteShareProcedure, 0},
		{projectAction("share:restore", byMembers), tarnv1connect.ShareServiceRestoreShareProcedure, 0},
		{projectAction("share:revert", byMembers), tarnv1connect.ShareServiceRevertShareProcedure, 0},
		{projectAction("share:extend", byMembers), tarnv1connect.ShareServiceExtendShareProcedure, 0},
		{projectAction("share:shrink", byMembers), tarnv1connect.ShareServiceShrinkShareProcedure, 0},
		{projectAction("share:set_metadata", byMembers), tarnv1connect.ShareServiceSetShareMetadataProcedure, 0},
		{projectAction("share:unset_metadata", byMembers), tarnv1connect.ShareServiceUnsetShareMetadataProcedure, 0},
		{projectAction("share:acknowledge_loss", byMembers), tarnv1connect.ShareServiceAcknowledgeLossProcedure, 0},
		{projectAction("share:reset_status", byOperator), tarnv1connect.ShareServiceResetShareStatusProcedure, 0},
		{projectAction("share_replica:show", byAll), tarnv1connect.ReplicaServiceGetReplicaProcedure, 0},
		{projectAction("share_replica:list", byAll), tarnv1connect.ReplicaServiceListReplicasProcedure, 0},
		{projectAction("share_replica:list_export_locations", byAll), tarnv1connect.ReplicaServiceListReplicaExportLocationsProcedure, 0},
		{projectAction("share_replica:create", byMembers), tarnv1connect.ReplicaServiceCreateReplicaProcedure, 0},
		{projectAction("share_replica:create", byMembers), tarnv1connect.ReplicaServiceCheckReplicaProcedure, 0},
		{projectAction("share_replica:create", byMembers), tarnv1connect.ReplicaServicePreviewReplicaEncryptionProcedure, 0},
		{projectAction("share_replica:delete", byMembers), tarnv1connect.ReplicaServiceDeleteReplicaProcedure, 0},
		{projectAction("share_replica:promote", byMembers), tarnv1connect.ReplicaServicePromoteReplicaProcedure, 0},
		{projectAction("share_replica:promote", byMembers), tarnv1connect.ReplicaServicePreviewPromotionProcedure, 0},
		{projectAction("share_replica:promote", byMembers), tarnv1connect.ReplicaServiceCheckPromotionProcedure, 0},
		{projectAction("share:show", byAll), tarnv1connect.ReplicaServiceGetPromotionProcedure, 0},
		{projectAction("share:show", byAll), tarnv1connect.ReplicaServiceListPromotionsProcedure, 0},
		{projectAction("share_replica:cancel_promotion", byMembers), tarnv1connect.ReplicaServiceCancelPromotionProcedure, 0},
		{projectAction("share_replica:set_metadata", byMembers), tarnv1connect.ReplicaServiceSetReplicaMetadataProcedure, 0},
		{projectAction("share_replica:unset_metadata", byMembers), tarnv1connect.ReplicaServiceUnsetReplicaMetadataProcedure, 0},
		{projectAction(actSetKeep, byOperator), tarnv1connect.ReplicaServiceSetReplicaKeepProcedure, 0},
		{clusterAction("share_replica:set_offsite"), tarnv1connect.ReplicaServiceSetReplicaOffsiteProcedure, 0},
		{clusterAction("share_replica:recover"), tarnv1connect.ReplicaServiceRecoverReplicaProcedure, 0},
		{clusterAction("share_replica:recover"), tarnv1connect.ReplicaServiceRecoverSharesProcedure, 0},
		{clusterAction("share_replica:recover"), tarnv1connect.ReplicaServiceCheckRecoveryProcedure, 0},
		{projectAction("share_replica:resync", byOperator), tarnv1connect.ReplicaServiceResyncReplicaProcedure, 0},
		{clusterAction("share_replica:mend"), tarnv1connect.ReplicaServiceMendReplicaProcedure, 0},
		{clusterAction("share_replica:verify"), tarnv1connect.ReplicaServiceVerifyReplicaProcedure, 0},
		{clusterAction("share_replica:verify"), tarnv1connect.ReplicaServiceGetVerificationProcedure, 0},
		{projectAction("share_replica:reset_status", byOperator), tarnv1connect.ReplicaServiceResetReplicaStatusProcedure, 0},
		{projectAction("share_replica:reset_replica_state", byOperator), tarnv1connect.ReplicaServiceResetReplicaStateProcedure, 0},
		{projectAction("divergent_copy:list", byAll), tarnv1connect.ReplicaServiceListDivergentCopiesProcedure, 0},
		{projectAction("divergent_copy:show", byAll), tarnv1connect.ReplicaServiceGetDivergentCopyProcedure, 0},
		{projectAction("divergent_copy:purge", byOperator), tarnv1connect.ReplicaServicePurgeDivergentCopyProcedure, 0},
		{clusterAction("unknown_replica:list"), tarnv1connect.ReplicaServiceListUnknownReplicasProcedure, 0},
		{clusterAction("unknown_replica:adopt"), tarnv1connect.ReplicaServiceAdoptUnknownReplicaProcedure, 0},
		{clusterAction("unknown_replica:dismiss"), tarnv1connect.ReplicaServiceDismissUnknownReplicaProcedure, 0},
		{clusterAction("unknown_replica:purge"), tarnv1connect.ReplicaServicePurgeUnknownReplicaProcedure, 0},
	}
}

// networkRows returns the procedures for address pools, share networks and share servers.
func networkRows() []row {
	return []row{
		{clusterAction("address_pool:create"), tarnv1connect.AddressPoolServiceCreateAddressPoolProcedure, 0},
		{clusterAction("address_pool:show"), tarnv1connect.AddressPoolServiceGetAddressPoolProcedure, 0},
		{clusterAction("address_pool:list"), tarnv1connect.AddressPoolServiceListAddressPoolsProcedure, 0},
		{clusterAction("address_pool:update"), tarnv1connect.AddressPoolServiceUpdateAddressPoolProcedure, 0},
		{clusterAction("address_pool:delete"), tarnv1connect.AddressPoolServiceDeleteAddressPoolProcedure, 0},
		{projectAction("share_network:create", byMembers), tarnv1connect.ShareNetworkServiceCreateShareNetworkProcedure, 0},
		{projectAction("share_network:show", byAll), tarnv1connect.ShareNetworkServiceGetShareNetworkProcedure, 0},
		{projectAction("share_network:list", byAll), tarnv1connect.ShareNetworkServiceListShareNetworksProcedure, 0},
		{projectAction("share_network:update", byMembers), tarnv1connect.ShareNetworkServiceUpdateShareNetworkProcedure, 0},
		{projectAction("share_network:delete", byMembers), tarnv1connect.ShareNetworkServiceDeleteShareNetworkProcedure, 0},
		{clusterAction("share_network_subnet:create"), tarnv1connect.ShareNetworkServiceAddSubnetProcedure, 0},
		{projectAction("share_network_subnet:delete", byMembers), tarnv1connect.ShareNetworkServiceRemoveSubnetProcedure, 0},
		{clusterAction("share_server:show"), tarnv1connect.ShareNetworkServiceGetShareServerProcedure, 0},
		{clusterAction("share_server:list"), tarnv1connect.ShareNetworkServiceListShareServersProcedure, 0},
		{clusterAction("share_server:delete"), tarnv1connect.ShareNetworkServiceDeleteShareServerProcedure, 0},
	}
}

// recordRows returns the procedures for a project's other records.
func recordRows() []row {
	return []row{
		{projectAction("share_type:show", byAll), tarnv1connect.ShareTypeServiceGetShareTypeProcedure, 0},
		{projectAction("share_type:list", byAll), tarnv1connect.ShareTypeServiceListShareTypesProcedure, 0},
		{projectAction("share_snapshot:show", byAll), tarnv1connect.SnapshotServiceGetSnapshotProcedure, 0},
		{projectAction("share_snapshot:list", byAll), tarnv1connect.SnapshotServiceListSnapshotsProcedure, 0},
		{projectAction("share_snapshot:show_instance", byAll), tarnv1connect.SnapshotServiceGetSnapshotInstanceProcedure, 0},
		{projectAction("share_snapshot:list_instances", byAll), tarnv1connect.SnapshotServiceListSnapshotInstancesProcedure, 0},
		{projectAction("share_snapshot:create", byMembers), tarnv1connect.SnapshotServiceCreateSnapshotProcedure, 0},
		{projectAction("share_snapshot:update", byMembers), tarnv1connect.SnapshotServiceUpdateSnapshotProcedure, 0},
		{projectAction("share_snapshot:delete", byMembers), tarnv1connect.SnapshotServiceDeleteSnapshotProcedure, 0},
		{projectAction("share_snapshot:reset_status", byOperator), tarnv1connect.SnapshotServiceResetSnapshotStatusProcedure, 0},
		{projectAction("share_access:show", byAll), tarnv1connect.AccessRuleServiceGetAccessRuleProcedure, 0},
		{projectAction("share_access:list", byAll), tarnv1connect.AccessRuleServiceListAccessRulesProcedure, 0},
		{projectAction("share_access:allow", byMembers), tarnv1connect.AccessRuleServiceAllowAccessProcedure, 0},
		{projectAction("share_access:update", byMembers), tarnv1connect.AccessRuleServiceUpdateAccessRuleProcedure, 0},
		{projectAction("share_access:deny", byMembers), tarnv1connect.AccessRuleServiceDenyAccessProcedure, 0},
		{projectAction("resource_lock:show", byAll), tarnv1connect.LockServiceGetLockProcedure, 0},
		{projectAction("resource_lock:list", byAll), tarnv1connect.LockServiceListLocksProcedure, 0},
		{projectAction(actLock, byMembers), tarnv1connect.LockServiceCreateLockProcedure, 0},
		{projectAction("resource_lock:update", byMembers), tarnv1connect.LockServiceUpdateLockProcedure, 0},
		{projectAction("resource_lock:delete", byMembers), tarnv1connect.LockServiceDeleteLockProcedure, 0},
		{projectAction("quota:show", byAll), tarnv1connect.QuotaServiceGetQuotaProcedure, 0},
		{projectAction("message:show", byAll), tarnv1connect.MessageServiceGetMessageProcedure, 0},
		{projectAction("message:list", byAll), tarnv1connect.MessageServiceListMessagesProcedure, 0},
		{projectAction("event:list", byAll), tarnv1connect.MessageServiceListEventsProcedure, 0},
		{projectAction("message:delete", byMembers), tarnv1connect.MessageServiceDeleteMessageProcedure, 0},
	}
}

// fieldActions returns the additional actions that a request needs because of the fields it sets.
func fieldActions(msg any) []use {
	var out []use
	add := func(set bool, field, action string) {
		if set {
			out = append(out, use{field, action})
		}
	}
	add(matches(msg, func(m interface{ GetOnlyHost() string }) bool { return m.GetOnlyHost() != "" }), "only_host", actChooseHost)
	add(matches(msg, func(m interface{ GetFromDataset() string }) bool { return m.GetFromDataset() != "" }), "from_dataset", actAdoptDataset)
	add(matches(msg, func(m interface{ GetAllProjects() bool }) bool { return m.GetAllProjects() }), "all_projects", actAllProjects)
	add(matches(msg, func(m interface{ GetHost() string }) bool { return m.GetHost() != "" }), "host", actFilterHost)
	add(matches(msg, func(m interface{ GetAttestHostIsDown() bool }) bool { return m.GetAttestHostIsDown() }), "attest_host_is_down", actAttest)
	if _, quota := msg.(*tarnv1.QuotaLimits); !quota { // a quota's force needs no further permission
		add(matches(msg, func(m interface{ GetForce() bool }) bool { return m.GetForce() }), "force", forceAction(msg))
	}
	add(matches(msg, func(m *tarnv1.AllowAccessRequest) bool { return len(m.GetLocks()) > 0 }), "locks", actLock)
	add(matches(msg, func(m *tarnv1.CreateReplicaRequest) bool { return m.GetKeep() != "" }), "keep", actSetKeep)
	add(matches(msg, (*tarnv1.SetShareSpecsRequest).GetNow), "now", actSetKeep)
	add(matches(msg, func(m *tarnv1.CreateReplicaRequest) bool { return m.GetReplaces() != "" }), "replaces", actChooseHost)
	add(matches(msg, func(m *tarnv1.ReplaceHostRequest) bool { return m.GetBy() != "" }), "by", actChooseHost)
	add(publishes(msg), "is_public", actPublish)
	add(matches(msg, func(m interface{ GetFollowType() bool }) bool { return m.GetFollowType() }), "follow_type", actApplyType)
	// A soft deletion ends in all three deletions. Check them too, because a policy.yaml that
	// restricts them may predate share:soft_delete.
	_, softly := msg.(*tarnv1.SoftDeleteShareRequest)
	for _, action := range []string{"share:delete", "share_replica:delete", "share_snapshot:delete"} {
		add(softly, "", action)
	}
	if key := costlySpec(msg); key != "" {
		add(true, "extra_specs."+key, actCostlySpecs)
	}
	return out
}

// use pairs a request field with the action that it needs. An empty field means the whole request.
type use struct{ field, action string }

// forceAction returns the action that the field force needs in msg. For an unlisted message type it
// returns "", which the policy always denies.
func forceAction(msg any) string {
	switch msg.(type) {
	case *tarnv1.DeleteShareRequest:
		return actForceShare
	case *tarnv1.DeleteReplicaRequest, *tarnv1.ReplaceHostRequest:
		return actForceReplica
	case *tarnv1.DeleteSnapshotRequest:
		return actForceSnapshot
	case *tarnv1.PromoteReplicaRequest:
		return ActForcePromote
	}
	return ""
}

// costlySpec returns a key among the request's extra specs that uses shared resources: bandwidth,
// space or a host's time. It returns "" if all keys affect only the share's own clients.
func costlySpec(msg any) string {
	var keys []string
	if m, ok := msg.(interface{ GetExtraSpecs() map[string]string }); ok {
		keys = slices.Sorted(maps.Keys(m.GetExtraSpecs()))
	}
	switch m := msg.(type) {
	case *tarnv1.SetShareSpecsRequest:
		keys = slices.Concat(keys, m.GetUnsetKeys(), m.GetResetKeys())
	case *tarnv1.CreateShareRequest, *tarnv1.ManageShareRequest:
	default:
		return "" // only operators can set the specs of a share type
	}
	for _, key := range keys {
		if !slices.Contains(extraspec.ClientKeys(), key) {
			return key
		}
	}
	return ""
}
