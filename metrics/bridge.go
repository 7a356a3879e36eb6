package metrics

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	gometrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// Bridge is a go-metrics sink that exports selected metrics of the Raft and gossip libraries to a
// Prometheus registry, under tarn's names. It drops keys that are not in its tables, because the
// libraries put peer ids into keys, which would create unbounded series. The metrics of raft-boltdb
// are not exported: it writes to the older armon sink unless the program is built with the tag
// hashicorpmetrics. Bridge is safe for concurrent use.
type Bridge struct {
	counters map[string]prometheus.Counter
	gauges   map[string]prometheus.Gauge
	timers   map[string]prometheus.Histogram
	// batch is the time that applying the last batch of log entries took, in milliseconds, stored as
	// math.Float32bits.
	batch atomic.Uint32
}

// bridged maps a library's dotted key to a Prometheus name and help text.
type bridged struct{ key, name, help string }

func bridgedCounters() []bridged {
	return []bridged{
		{"raft.apply", "tarn_raft_applies_total", "Commands given to Raft on this node."},
		{"raft.barrier", "tarn_raft_barriers_total", "Raft barriers requested."},
		{"raft.verify_leader", "tarn_raft_verify_leader_total", "Quorum rounds that confirm leadership."},
		{"raft.state.candidate", "tarn_raft_candidacies_total", "Elections that this node began."},
		{"raft.state.leader", "tarn_raft_leaderships_total", "Elections that this node won."},
		{"raft.state.follower", "tarn_raft_followings_total", "Times that this node became a follower."},
		{"raft.transition.heartbeat_timeout", "tarn_raft_heartbeat_timeouts_total", "Times that the leader was not heard."},
		{"raft.transition.leader_lease_timeout", "tarn_raft_leader_lease_timeouts_total", "Times that this leader lost its quorum."},
		{"memberlist.msg.alive", "tarn_gossip_alive_messages_total", "Announcements that a member is alive."},
		{"memberlist.msg.suspect", "tarn_gossip_suspect_messages_total", "Suspicions heard or raised."},
		{"memberlist.msg.dead", "tarn_gossip_dead_messages_total", "Announcements that a member is dead."},
		{"memberlist.udp.sent", "tarn_gossip_udp_sent_bytes_total", "Gossip bytes sent over UDP."},
		{"memberlist.udp.received", "tarn_gossip_udp_received_bytes_total", "Gossip bytes received over UDP."},
		{"memberlist.tcp.sent", "tarn_gossip_tcp_sent_bytes_total", "Gossip bytes sent over TCP."},
		{"memberlist.degraded.probe", "tarn_gossip_degraded_probes_total", "Probes answered late because this node is slow."},
		{"memberlist.degraded.timeout", "tarn_gossip_degraded_timeouts_total", "Gossip timeouts caused by this node being slow."},
	}
}

func bridgedGauges() []bridged {
	return []bridged{
		{"raft.commitNumLogs", "tarn_raft_commit_batch_entries", "Entries in the last commit."},
		{"memberlist.health.score", "tarn_gossip_health_score", "This node's health score in memberlist; 0 is healthy."},
	}
}

func bridgedTimers() []bridged {
	return []bridged{
		{"raft.commitTime", "tarn_raft_commit_duration_seconds", "From a command's arrival at the leader to its commit."},
		{"raft.fsm.apply", "tarn_raft_fsm_apply_duration_seconds", "Time to apply one log entry."},
		{"raft.fsm.applyBatch", "tarn_raft_fsm_apply_batch_duration_seconds", "Time to apply one batch of log entries."},
		{"raft.fsm.snapshot", "tarn_raft_fsm_snapshot_duration_seconds", "Time to take a snapshot of the state."},
		{"raft.fsm.restore", "tarn_raft_fsm_restore_duration_seconds", "Time to restore the state from a snapshot."},
		{"raft.snapshot.persist", "tarn_raft_snapshot_persist_duration_seconds", "Time to write a snapshot to disk."},
		{"raft.leader.dispatchLog", "tarn_raft_dispatch_duration_seconds", "Time to write entries to the leader's own log."},
		{"raft.leader.lastContact", "tarn_raft_follower_contact_age_seconds", "Age of the quorum's last contact when the leader checked."},
		{"raft.rpc.appendEntries", "tarn_raft_append_entries_duration_seconds", "Time to handle entries from the leader."},
		{"raft.rpc.installSnapshot", "tarn_raft_install_snapshot_duration_seconds", "Time to install a snapshot from the leader, whose log no longer has the entries that this node lacks."},
		{"raft.candidate.electSelf", "tarn_raft_election_duration_seconds", "Time to request votes in an election."},
		{"memberlist.probeNode", "tarn_gossip_probe_duration_seconds", "Time to probe one member."},
		{"memberlist.gossip", "tarn_gossip_round_duration_seconds", "Duration of one round of gossip."},
		{"memberlist.pushPullNode", "tarn_gossip_push_pull_duration_seconds", "Time to exchange the full state with one member."},
	}
}

// NewBridge registers the Raft and gossip metrics of a control-plane node with reg. It panics if they
// are already registered.
func NewBridge(reg prometheus.Registerer) *Bridge { return newBridge(reg, "") }

// NewGossipBridge is like NewBridge, but registers only the gossip metrics, for a process without
// Raft.
func NewGossipBridge(reg prometheus.Registerer) *Bridge { return newBridge(reg, "memberlist.") }

// newBridge registers the metrics whose keys begin with the prefix library.
func newBridge(reg prometheus.Registerer, library string) *Bridge {
	b := &Bridge{
		counters: map[string]prometheus.Counter{},
		gauges:   map[string]prometheus.Gauge{},
		timers:   map[string]prometheus.Histogram{},
	}
	m := maker{reg}
	foreign := func(e bridged) bool { return !strings.HasPrefix(e.key, library) }
	for _, e := range slices.DeleteFunc(bridgedCounters(), foreign) {
		b.counters[e.key] = m.counter(e.name, e.help).WithLabelValues()
	}
	for _, e := range slices.DeleteFunc(bridgedGauges(), foreign) {
		b.gauges[e.key] = m.gauge(e.name, e.help).WithLabelValues()
	}
	for _, e := range slices.DeleteFunc(bridgedTimers(), foreign) {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: e.name, Help: e.help, Buckets: rpcBuckets()})
		reg.MustRegister(h)
		b.timers[e.key] = h
	}
	return b
}

// Install makes b the global go-metrics sink, which is the only sink that the libraries write to. Call
// it once, from main.
func (b *Bridge) Install() error {
	config := gometrics.DefaultConfig("")
	config.EnableHostname = false
	config.EnableRuntimeMetrics = false
	if _, err := gometrics.NewGlobal(config, b); err != nil {
		return fmt.Errorf("install metrics sink: %w", err)
	}
	return nil
}

func dottedKey(key []string) string { return strings.Join(key, ".") }

// SetGauge implements the sink.
func (b *Bridge) SetGauge(key []string, v float32) {
	if g, ok := b.gauges[dottedKey(key)]; ok {
		g.Set(float64(v))
	}
}

// SetGaugeWithLabels implements the sink; labels are dropped.
func (b *Bridge) SetGaugeWithLabels(key []string, v float32, _ []gometrics.Label) { b.SetGauge(key, v) }

// EmitKey implements the sink. It does nothing, because no exported metric uses it.
func (b *Bridge) EmitKey([]string, float32) {}

// IncrCounter implements the sink.
func (b *Bridge) IncrCounter(key []string, v float32) {
	if c, ok := b.counters[dottedKey(key)]; ok && v >= 0 {
		c.Add(float64(v))
	}
}

// IncrCounterWithLabels implements the sink; labels are dropped.
func (b *Bridge) IncrCounterWithLabels(key []string, v float32, _ []gometrics.Label) {
	b.IncrCounter(key, v)
}

// AddSample implements the sink. The libraries measure in milliseconds.
func (b *Bridge) AddSample(key []string, v float32) {
	name := dottedKey(key)
	if h, ok := b.timers[name]; ok {
		h.Observe(float64(v) / 1000)
	}
	switch name {
	case "raft.fsm.applyBatch":
		b.batch.Store(math.Float32bits(v))
	case "raft.fsm.applyBatchNum":
		b.observeBatchEntries(int(v))
	}
}

// observeBatchEntries records one sample per entry of the last batch, each an equal part of the
// batch's duration. Raft times single entries only for state machines without batching. It emits the
// number of entries directly after the batch's duration.
func (b *Bridge) observeBatchEntries(entries int) {
	h, ok := b.timers["raft.fsm.apply"]
	for range entries {
		if ok {
			h.Observe(float64(math.Float32frombits(b.batch.Load())) / 1000 / float64(entries))
		}
	}
}

// AddSampleWithLabels implements the sink; labels are dropped.
func (b *Bridge) AddSampleWithLabels(key []string, v float32, _ []gometrics.Label) {
	b.AddSample(key, v)
}

// Shutdown implements the shutdown part of the sink; there is nothing to flush.
func (b *Bridge) Shutdown() {}
