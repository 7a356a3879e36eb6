package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Agent holds the counters and histograms of a storage host's agent. RegisterLocal adds the gauges
// that are computed at each scrape. Agent is safe for concurrent use.
type Agent struct {
	// TransferBytes counts stream bytes by share, replica and direction (send, receive).
	TransferBytes *prometheus.CounterVec
	// Steps counts replication steps by share, replica, kind (full, incremental, resume, bookmark) and
	// result (ok, retry, failed).
	Steps *prometheus.CounterVec
	// StepPhase measures the duration of each phase of a step (plan, receive, verify, prune).
	StepPhase *prometheus.HistogramVec
	// StepErrors counts failed steps by class of storage error.
	StepErrors *prometheus.CounterVec
	// ResumeDiscarded counts the bytes of partial receives that were aborted, by reason (dead_token,
	// role, diverged, removed).
	ResumeDiscarded *prometheus.CounterVec
	// Divergences counts, by share, how often a replica had data outside the share's history.
	Divergences *prometheus.CounterVec
	// Purges counts attempts to destroy a divergent copy, by result (ok, failed).
	Purges *prometheus.CounterVec
	// FenceActions counts actions that stop writes, by action (suspend, demote, seal, deadman, retire)
	// and result (ok, failed).
	FenceActions *prometheus.CounterVec
	// StaleHolds counts the ZFS holds of vanished replicas that retention released.
	StaleHolds *prometheus.CounterVec
	// PruneDestroyed and PruneFailed count the snapshots that retention destroyed or failed to
	// destroy, by side (source, target) and reason. The reason is retention for the first; held,
	// clones, busy or error for the second.
	PruneDestroyed *prometheus.CounterVec
	PruneFailed    *prometheus.CounterVec
	// StorageCommands counts storage operations by op and result. StorageCommandDuration measures them
	// by op.
	StorageCommands        *prometheus.CounterVec
	StorageCommandDuration *prometheus.HistogramVec
	// StorageCapability is 1 for each feature that the host's engine has.
	StorageCapability *prometheus.GaugeVec
	// LeaseRenewals counts renewal requests by result (renewed, partial, failed, stale, unguarded,
	// another_life).
	LeaseRenewals *prometheus.CounterVec
	// LeaseTransitions counts each lease of a share that was gained or lost, by transition (gained,
	// lost).
	LeaseTransitions *prometheus.CounterVec
	// ControlRequests counts calls to the control plane by procedure and result (ok, failed).
	ControlRequests *prometheus.CounterVec
	// WorkerRestarts counts restarts of replica workers by reason (error, panic).
	WorkerRestarts *prometheus.CounterVec
	// GossipMembers is the number of ring members by state (alive, failed, left).
	GossipMembers *prometheus.GaugeVec
	// GossipRefused counts refused ring members by reason (stranger, address, malformed).
	GossipRefused *prometheus.CounterVec
}

// NewAgent registers the agent's counters with reg. It panics if they are already registered.
func NewAgent(reg prometheus.Registerer) *Agent {
	m := maker{reg}
	return &Agent{
		TransferBytes:          m.counter("tarn_transfer_bytes_total", "Stream bytes moved.", "share", "replica", "direction"),
		Steps:                  m.counter("tarn_steps_total", "Replication steps that ended.", "share", "replica", "kind", "result"),
		StepPhase:              m.histogram("tarn_step_phase_duration_seconds", "Duration of the phases of a replication step.", stepBuckets(), "phase"),
		StepErrors:             m.counter("tarn_step_errors_total", "Failures of replication steps by class.", "class"),
		ResumeDiscarded:        m.counter("tarn_resume_discarded_bytes_total", "Bytes of partial receives that were discarded.", "reason"),
		Divergences:            m.counter("tarn_divergence_total", "Times that a replica had data which the active replica lacks.", "share"),
		Purges:                 initSeries(m.counter("tarn_divergent_purges_total", "Attempts to purge a divergent copy.", "result"), []string{"ok", "failed"}),
		FenceActions:           initSeries(m.counter("tarn_fence_actions_total", "Actions that end a host's right to write.", "action", "result"), []string{"suspend", "demote", "seal", "deadman", "retire"}, []string{"ok", "failed"}),
		StaleHolds:             initSeries(m.counter("tarn_stale_holds_released_total", "ZFS holds that were released because the replica for which they were placed no longer exists.")),
		PruneDestroyed:         m.counter("tarn_prune_destroyed_total", "Replication snapshots destroyed by retention.", "side", "reason"),
		PruneFailed:            initSeries(m.counter("tarn_prune_failed_total", "Replication snapshots that retention could not destroy.", "side", "reason"), []string{"source", "target"}, []string{"held", "clones", "busy", "error"}),
		StorageCommands:        m.counter("tarn_zfs_commands_total", "Storage operations.", "op", "result"),
		StorageCommandDuration: m.histogram("tarn_zfs_command_duration_seconds", "Duration of storage operations.", stepBuckets(), "op"),
		StorageCapability:      m.gauge("tarn_zfs_capability", "1 for each feature that the host's storage engine has.", "host", "feature"),
		LeaseRenewals:          initSeries(m.counter("tarn_lease_renewals_total", "Lease renewal requests.", "result"), []string{"renewed", "partial", "failed", "stale", "unguarded", "another_life"}),
		LeaseTransitions:       initSeries(m.counter("tarn_lease_transitions_total", "Rights to write gained and lost.", "transition"), []string{"gained", "lost"}),
		ControlRequests:        m.counter("tarn_control_requests_total", "Calls to the control plane.", "procedure", "result"),
		WorkerRestarts:         initSeries(m.counter("tarn_worker_restarts_total", "Replica workers that ended and were started again.", "reason"), []string{"error", "panic"}),
		GossipMembers:          newGossipMembers(m),
		GossipRefused:          newGossipRefused(m),
	}
}

// Follow initializes the per-share counters to zero when a share is assigned to this host.
func (a *Agent) Follow(share string) { initSeries(a.Divergences, []string{share}) }

// Forget deletes the series of a replica that left this host. It lists every label combination,
// because DeletePartialMatch would scan the series of all replicas.
func (a *Agent) Forget(share, replica string) {
	for _, direction := range []string{"send", "receive"} {
		a.TransferBytes.DeleteLabelValues(share, replica, direction)
	}
	for _, kind := range []string{"full", "incremental", "bookmark", "resume"} {
		for _, result := range []string{"ok", "retry", "failed"} {
			a.Steps.DeleteLabelValues(share, replica, kind, result)
		}
	}
	a.Divergences.DeleteLabelValues(share)
}

// Local is the state of an agent at the time of a scrape.
type Local struct {
	Replicas []LocalReplica
	Pools    []PoolSample
	Links    []LinkSample
	// LeaseRemaining is the number of seconds until the lease ends, or NaN without a lease.
	LeaseRemaining float64
	// LeasedShares is how many shares this host may write.
	LeasedShares int
	// SharesByRight counts the active shares by the right with which they are served.
	SharesByRight map[string]int
	// WithoutLeader is the number of seconds for which no leader has answered, or 0.
	WithoutLeader float64
	// AssignmentsRevision is the revision of the newest assignments that the agent has applied.
	AssignmentsRevision uint64
	// ControlContact is the number of seconds since the control plane last answered, or NaN if it
	// never has.
	ControlContact float64
	// OrphanedCopies are divergent copies of replicas that are not on this host.
	OrphanedCopies []CopySample
	// OrphanDatasets counts, by pool, the datasets that have tarn's marks but no assignment.
	OrphanDatasets map[string]int
	// DeadmanUp reports whether the dead-man process is running and accepts deadlines.
	DeadmanUp bool
}

// LocalReplica is one replica on this host. NaN in a float means unknown; times are Unix seconds.
type LocalReplica struct {
	Share, Replica, Role string
	// Lag is the lag in seconds, as the agent measures it.
	Lag float64
	// Active reports whether a stream is running. Expected and Done are its estimated and transferred
	// bytes, and LastProgress is the time of its last byte.
	Active       bool
	Expected     float64
	Done         float64
	LastProgress float64

	LastSuccess         float64
	LastAttempt         float64
	LastVerified        float64
	ConsecutiveFailures int
	// SourceRolledBack reports whether the active replica is at an older snapshot than this copy.
	SourceRolledBack bool
	Snapshots        int
	OldestSnapshot   float64
	NewestSnapshot   float64
	// Holds is the number of ZFS holds by kind (step, last, divergent, foreign) at the last run of
	// retention.
	Holds map[string]int
	// Copies is the number of divergent copies, and PreservedBytes the space that only they use.
	Copies         int
	PreservedBytes float64

	// RetentionRun is the time of the last run of retention. RetentionKeep is the age in seconds
	// beyond which the policy keeps nothing, or NaN without a policy.
	RetentionRun, RetentionKeep float64
	// RetentionOldest is the creation time of the oldest snapshot that the policy keeps or that is
	// overdue. Overdue counts the snapshots that retention should remove but cannot.
	RetentionOldest float64
	Overdue         int
	// HistoryBytes is the space that only the replica's snapshots use.
	HistoryBytes float64
}

// CopySample is a divergent copy.
type CopySample struct {
	Share string
	Bytes float64
}

// LinkSample is the connection to another agent.
type LinkSample struct {
	Host, Peer string
	RTT        float64 // round-trip time in seconds; NaN if unknown
}
