package metrics

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// RPC counts and times the requests that a process serves. Both labels are bounded: procedures come
// from the generated code, and codes from Connect.
type RPC struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewRPC registers the tarn_rpc_* metrics with reg. It panics if they are already registered.
func NewRPC(reg prometheus.Registerer) *RPC {
	m := maker{reg}
	return &RPC{
		requests: m.counter("tarn_rpc_requests_total", "Requests answered, by procedure and result code.", "procedure", "code"),
		duration: m.histogram("tarn_rpc_request_duration_seconds",
			"Time from the arrival of a request to its answer; long polls excluded.", rpcBuckets(), "procedure"),
	}
}

// Observe counts one answered request. code is "ok" or the Connect code's text.
// Safe for concurrent use.
func (r *RPC) Observe(procedure, code string, took time.Duration) {
	r.requests.WithLabelValues(procedure, code).Inc()
	r.duration.WithLabelValues(procedure).Observe(took.Seconds())
}

// ObserveLongPoll counts a long-poll request without recording its duration.
func (r *RPC) ObserveLongPoll(procedure, code string) {
	r.requests.WithLabelValues(procedure, code).Inc()
}

// ControlPlane holds the counters and histograms of a control-plane node. RegisterFleet and
// RegisterRaft add the gauges that are computed at each scrape. ControlPlane is safe for concurrent
// use.
type ControlPlane struct {
	RPC *RPC
	// Failovers counts promotions by kind (planned, forced, automatic), on the leader that finished
	// them. It has no share label, whose series would outlive the share; tarn_share_epoch shows which
	// share moved.
	Failovers *prometheus.CounterVec
	// FailoverDuration measures, by kind, the time from the start of a promotion to the commit that
	// lets its target write.
	FailoverDuration *prometheus.HistogramVec
	// Stonith counts the runs of STONITH commands by result (off, failed).
	Stonith *prometheus.CounterVec
	// Placements counts scheduling decisions by result (placed, refused, conflict). PlacementDuration
	// measures how long they took.
	Placements        *prometheus.CounterVec
	PlacementDuration *prometheus.HistogramVec
	// Commands counts the commands proposed to the log, by verb and result (applied, refused,
	// repeated, unknown).
	Commands *prometheus.CounterVec
	// OtherTerm counts entries stored under another term than they were proposed in.
	OtherTerm *prometheus.CounterVec
	// ReconcileDuration measures one round of the leader's reconcile loop, from reading the state to
	// proposing commands.
	ReconcileDuration *prometheus.HistogramVec
	// Reports counts the reports of agents by result (taken, stale, another_life, unknown_host).
	Reports *prometheus.CounterVec
	// Leases counts requested leases by result (granted, revoked, refused).
	Leases *prometheus.CounterVec
	// GossipMembers is the number of ring members by state (alive, failed, left).
	GossipMembers *prometheus.GaugeVec
	// GossipRefused counts refused ring members by reason (stranger, address, malformed).
	GossipRefused *prometheus.CounterVec
}

// NewControlPlane registers the node's counters with reg. It panics if they are already registered.
func NewControlPlane(reg prometheus.Registerer) *ControlPlane {
	m := maker{reg}
	return &ControlPlane{
		RPC:               NewRPC(reg),
		Failovers:         initSeries(m.counter("tarn_failovers_total", "Promotions that finished.", "kind"), []string{"planned", "forced", "automatic"}),
		FailoverDuration:  m.histogram("tarn_failover_duration_seconds", "From the start of a promotion to the commit that lets its target write.", rpcBuckets(), "kind"),
		Stonith:           initSeries(m.counter("tarn_stonith_total", "Attempts to switch a storage host off with a STONITH command.", "result"), []string{"off", "failed"}),
		Placements:        initSeries(m.counter("tarn_placements_total", "Scheduling decisions for replicas.", "result"), []string{"placed", "refused", "conflict"}),
		PlacementDuration: m.histogram("tarn_placement_duration_seconds", "Time to decide where to put a replica.", rpcBuckets()),
		Commands:          m.counter("tarn_commands_total", "Commands proposed to the replicated log.", "verb", "result"),
		OtherTerm:         initSeries(m.counter("tarn_commands_other_term_total", "Log entries refused because leadership changed between their proposal and their storing.")),
		ReconcileDuration: m.histogram("tarn_reconcile_duration_seconds", "Duration of one round of the leader's reconcile loop.", rpcBuckets()),
		Reports:           initSeries(m.counter("tarn_agent_reports_total", "Reports received from agents.", "result"), []string{"taken", "stale", "another_life", "unknown_host"}),
		Leases:            initSeries(m.counter("tarn_lease_grants_total", "Leases that agents asked for, per share and renewal.", "result"), []string{"granted", "revoked", "refused"}),
		GossipMembers:     newGossipMembers(m),
		GossipRefused:     newGossipRefused(m),
	}
}

// Raft is a node's consensus state at one moment.
type Raft struct {
	Leader       bool   // this node leads
	LeaderKnown  bool   // this node knows of a leader
	Term         uint64 // current term
	LastIndex    uint64 // index of the last entry in this node's log
	CommitIndex  uint64
	AppliedIndex uint64
	Voters       int
	// Peers is the number of members in the newest Raft configuration, voting or not.
	Peers int
	// SinceContact is the time since the leader was last heard; 0 on the leader.
	SinceContact time.Duration
	// CheckedIndex is the log index at which this node's state hash last matched the leader's.
	CheckedIndex uint64
	// CommandVersion is the version of log commands that all nodes can apply.
	CommandVersion uint32
	// OldestLogAge is the age of the oldest log entry that this node keeps, and FreePages the number
	// of free pages in its log file. Negative values mean unknown.
	OldestLogAge time.Duration
	FreePages    int
}

// RegisterRaft collects tarn_raft_* from state at each scrape.
func RegisterRaft(reg prometheus.Registerer, state func() Raft) {
	register(reg, func(to scrape) {
		r := state()
		to.gauge("tarn_raft_is_leader", "1 on the node that leads.", boolValue(r.Leader))
		to.gauge("tarn_raft_leader_known", "1 while this node knows of a leader.", boolValue(r.LeaderKnown))
		to.gauge("tarn_raft_term", "Current term.", float64(r.Term))
		to.gauge("tarn_raft_last_index", "Newest entry in this node's log.", float64(r.LastIndex))
		to.gauge("tarn_raft_commit_index", "Newest committed entry that this node knows.", float64(r.CommitIndex))
		to.gauge("tarn_raft_applied_index", "Newest entry applied to this node's state.", float64(r.AppliedIndex))
		to.gauge("tarn_raft_checked_index", "Newest entry at which this node's state was found equal to the leader's.", float64(r.CheckedIndex))
		to.gauge("tarn_raft_command_version", "Version of the log's commands that every control-plane node can apply.", float64(r.CommandVersion))
		to.gauge("tarn_raft_voters", "Voting members of the cluster.", float64(r.Voters))
		to.gauge("tarn_raft_peers", "Members of the cluster by the newest configuration.", float64(r.Peers))
		to.gauge("tarn_raft_leader_contact_age_seconds", "Time since the leader was heard; 0 on the leader.", r.SinceContact.Seconds())
		to.gauge("tarn_raft_oldest_log_age_seconds", "Age of the oldest log entry that this node keeps. A node that was down for longer needs a snapshot.", valueOrNaN(r.OldestLogAge >= 0, r.OldestLogAge.Seconds()))
		to.gauge("tarn_raft_log_free_pages", "Free pages of the log's file, which never shrinks.", valueOrNaN(r.FreePages >= 0, float64(r.FreePages)))
	})
}

func valueOrNaN(is bool, value float64) float64 {
	if is {
		return value
	}
	return math.NaN()
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
