// Package problem defines the kinds of problems, with their severities, alerts and runbooks, and
// finds the problems of a cluster.
package problem

import (
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Kind describes one kind of problem.
type Kind struct {
	Kind     tarnv1.ProblemKind
	Severity tarnv1.Severity
	// Alert is the rule of metrics/rules that fires when such a problem lasts.
	Alert string
	// Runbook is the heading of the section of docs.Runbooks that describes the remedy.
	Runbook string
}

// TokenWarning is the longest time before its expiry at which a token becomes a problem, since a
// program may depend on it. The warning begins in the last quarter of the token's life at the
// earliest. Tokens that live shorter than TokenWarning get none.
const TokenWarning = 14 * 24 * time.Hour

// AnyAlert is the alert that fires for kinds without a dedicated alert.
const AnyAlert = "TarnProblem"

const (
	critical = tarnv1.Severity_SEVERITY_CRITICAL
	warning  = tarnv1.Severity_SEVERITY_WARNING
)

// kinds lists all kinds, the most important first.
var kinds = []Kind{
	{tarnv1.ProblemKind_PROBLEM_KIND_NO_LEADER, critical, "TarnNoLeader", "TarnNoLeader"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ZONE_DOWN, critical, AnyAlert, "Lost zone"},
	{tarnv1.ProblemKind_PROBLEM_KIND_UNKNOWN_REPLICAS, critical, "TarnUnknownReplicas", "TarnUnknownReplicas"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, critical, "TarnShareNotServed", "TarnShareNotServed"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_BLOCKED, critical, "TarnAutoFailoverBlocked", "TarnAutoFailoverBlocked"},
	{tarnv1.ProblemKind_PROBLEM_KIND_CONSENT_AWAITED, critical, AnyAlert, "TarnNoPrimary"},
	{tarnv1.ProblemKind_PROBLEM_KIND_TWO_LIVES, critical, "TarnTwoLivesOfAHost", "TarnTwoLivesOfAHost"},
	{tarnv1.ProblemKind_PROBLEM_KIND_HOST_WITHOUT_LEADER, critical, "TarnHostWithoutLeader", "TarnHostWithoutLeader"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FENCE_FAILED, critical, "TarnFenceFailed", "TarnFenceFailed"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SOURCE_ROLLED_BACK, critical, "TarnPrimaryRolledBack", "TarnPrimaryRolledBack"},
	{tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED, critical, AnyAlert, "Damaged data"},
	{tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, critical, "TarnHostDown", "TarnHostDown"},
	{tarnv1.ProblemKind_PROBLEM_KIND_POOL_UNHEALTHY, critical, "TarnPoolUnhealthy", "TarnPoolUnhealthy"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SHARE_ERROR, critical, AnyAlert, "TarnReplicaError"},
	{tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_ERROR, critical, "TarnReplicaError", "TarnReplicaError"},
	{tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED, critical, AnyAlert, "Share without a copy"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SYSTEM_DISK_FULL, critical, AnyAlert, "Full system disk"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SPACE_SHORT, critical, AnyAlert, "Full pool"},
	{tarnv1.ProblemKind_PROBLEM_KIND_CERTIFICATE_ENDS, critical, "TarnCertificateEnds", "TarnCertificateEnds"},
	{tarnv1.ProblemKind_PROBLEM_KIND_DECISIONS_DISCARDED, warning, AnyAlert, "Discarded decisions"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOTS_PRUNED, warning, AnyAlert, "Pruned snapshots"},
	{tarnv1.ProblemKind_PROBLEM_KIND_WRITES_LOST, warning, "TarnWritesLost", "TarnWritesLost"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FILES_OUTVOTED, warning, "TarnFilesOutvoted", "TarnFilesOutvoted"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ORDER_HELD, warning, AnyAlert, "Held order"},
	{tarnv1.ProblemKind_PROBLEM_KIND_HOME_SILENT, warning, AnyAlert, "Silent home"},
	{tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED, warning, "TarnHostRefused", "TarnHostRefused"},
	{tarnv1.ProblemKind_PROBLEM_KIND_HOST_UNREACHABLE, warning, AnyAlert, "TarnHostDown"},
	{tarnv1.ProblemKind_PROBLEM_KIND_NODE_DOWN, warning, AnyAlert, "Lost quorum"},
	{tarnv1.ProblemKind_PROBLEM_KIND_MAINTENANCE, warning, AnyAlert, "Maintenance"},
	{tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING, warning, AnyAlert, "TarnReplicationFailing"},
	{tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY, warning, AnyAlert, "Share without a copy"},
	{tarnv1.ProblemKind_PROBLEM_KIND_TOO_FEW_REPLICAS, warning, AnyAlert, "Share without a copy"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_UNREADY, warning, AnyAlert, "TarnAutoFailoverBlocked"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SHARED_ZONE, warning, AnyAlert, "Two replicas in one zone"},
	{tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED, warning, "TarnReplicaLagging", "TarnReplicaLagging"},
	{tarnv1.ProblemKind_PROBLEM_KIND_POOL_NEARLY_FULL, warning, "TarnPoolNearlyFull", "TarnPoolNearlyFull"},
	{tarnv1.ProblemKind_PROBLEM_KIND_POOL_ERRORS, warning, AnyAlert, "Damaged data"},
	{tarnv1.ProblemKind_PROBLEM_KIND_WRITES_NOT_DURABLE, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SYSTEM_DISK_LOW, warning, AnyAlert, "Full system disk"},
	{tarnv1.ProblemKind_PROBLEM_KIND_KEYSTONE_UNREACHABLE, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SCRUB_OVERDUE, warning, AnyAlert, "Overdue scrub"},
	{tarnv1.ProblemKind_PROBLEM_KIND_BACKUP_OVERDUE, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_AUTHORITY_ENDS, warning, AnyAlert, "TarnCertificateEnds"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_RULE_FAILED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOT_FAILED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_PURGE_FAILED, warning, AnyAlert, "Divergent copy"},
	{tarnv1.ProblemKind_PROBLEM_KIND_NO_NFS_SERVER, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_NFS_PORT_CLOSED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_COPY_UNENCRYPTED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_KEY_UNSAVED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ZFS_UNSAFE, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FOREIGN_EXPORT, warning, AnyAlert, "Foreign export"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_UNDECIDED, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_BIND_MOUNT_LOST, warning, AnyAlert, "Lost bind mount"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FILES_HIDDEN, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_FENCE_DEGRADED, warning, "TarnFenceDegraded", "TarnFenceDegraded"},
	{tarnv1.ProblemKind_PROBLEM_KIND_CLOCKS_DIFFER, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_GOSSIP_KEY_FAILED, warning, AnyAlert, "TarnGossipRotationStuck"},
	{tarnv1.ProblemKind_PROBLEM_KIND_SETTING_HELD, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_POLICY_MISMATCH, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_RECEIVER_FAILING, warning, AnyAlert, "Failing receiver"},
	{tarnv1.ProblemKind_PROBLEM_KIND_TOKEN_ENDS, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_STATUS_RESET, warning, AnyAlert, "TarnProblem"},
	{tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS, warning, "TarnOrphanDatasets", "TarnOrphanDatasets"},
	{tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, warning, "TarnDivergentCopyWaits", "TarnDivergentCopyWaits"},
	{tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE, warning, AnyAlert, "Upgrade"},
}

// Kinds returns the table, the most important kind first.
func Kinds() []Kind { return slices.Clone(kinds) }

// Name returns the kind's name in metrics and output, such as host_down.
func (k Kind) Name() string {
	return strings.ToLower(strings.TrimPrefix(k.Kind.String(), "PROBLEM_KIND_"))
}
