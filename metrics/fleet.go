package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// Fleet is what the leader knows at one moment. A node that does not lead gives
// an empty Fleet, so that every series exists once in the cluster.
type Fleet struct {
	Shares   []ShareSample
	Replicas []ReplicaSample
	Hosts    []HostSample
	Pools    []PoolSample
	Problems []ProblemSample
	// Refused are the agents whose registration is refused; NaN on nodes that do not lead.
	Refused float64
}

// ProblemSample counts the problems of one kind. Alert is the rule that fires for them.
type ProblemSample struct {
	Kind, Alert string
	Critical    bool
	Count       int
}

// ShareSample is one share. Share is its id; the other names are labels of tarn_share_info.
type ShareSample struct {
	Share       string
	Name        string
	Project     string
	PrimaryHost string // name of the owner's host
	Policy      string // replication type, "none" without
	Epoch       uint64
	// Writers are the hosts that report the share writable: one, unless something is wrong.
	Writers []string
	// LossBound is the age, in seconds, of what the share's last promotion kept, if
	// that was forced and lost data. NaN if not.
	LossBound float64
	// Losses of forced promotions that nobody has acknowledged.
	Losses int
	// Unknown replicas with newer data that somebody has to decide about.
	Unknown int
	// FailoverBlocked tells that it ought to fail over by itself, and cannot.
	FailoverBlocked bool
	// Served is 1 while clients reach the share and 0 while they do not; NaN while that is
	// not known or changes.
	Served float64
}

// ReplicaSample is one replica as its agent last reported it, aged by the leader.
type ReplicaSample struct {
	Share   string
	Replica string
	Host    string
	// ShareName and Zone are what people call the replica by: web/az2.
	ShareName, Zone string
	// State is one of ReplicaStates.
	State string
	// Lag in seconds, grown by the silence of the agent. NaN while unknown.
	Lag float64
	// LagBytes and LagSnapshots are NaN when unknown.
	LagBytes     float64
	LagSnapshots float64
	// RPO in seconds; 0 for none.
	RPO float64
	// AckedSnapshot is the Unix time at which the newest acknowledged snapshot was
	// taken, by the primary's clock. NaN for none.
	AckedSnapshot float64
}

// ReplicaStates are the values of the state label: Manila's words.
func ReplicaStates() []string {
	return []string{"active", "in_sync", "out_of_sync", "error"}
}

// HostSample is one storage host.
type HostSample struct {
	Host     string
	Zone     string
	Up       bool
	Replicas int
	// FenceDegraded tells that what ends a lease there is weaker than the host registered.
	FenceDegraded bool
	// OtherLife tells that a copy of the host, which had to stop, is heard of beside it.
	OtherLife bool
}

// PoolSample is one pool. Sizes are bytes.
type PoolSample struct {
	Host    string
	Pool    string
	Size    float64
	Free    float64
	Reserve float64 // bytes that the scheduler leaves free
	Healthy bool
}

// FleetSource gives the leader's facts, plain values only. Called once per scrape, from any goroutine.
type FleetSource func() Fleet

// RegisterFleet collects shares, replicas, hosts and pools from source at each scrape.
func RegisterFleet(reg prometheus.Registerer, source FleetSource) {
	register(reg, func(to scrape) {
		fleet := source()
		to.gauge("tarn_hosts_refused", "Agents whose registration the leader refuses.", fleet.Refused)
		for _, p := range fleet.Problems {
			p.tell(to)
		}
		for _, s := range fleet.Shares {
			s.tell(to.with("share", s.Share))
		}
		for _, r := range fleet.Replicas {
			r.tell(to.with("share", r.Share, "replica", r.Replica))
		}
		for _, h := range fleet.Hosts {
			h.tell(to.with("host", h.Host))
		}
		for _, p := range fleet.Pools {
			p.tell(to.with("host", p.Host, "pool", p.Pool))
		}
	})
}

func (p ProblemSample) tell(of scrape) {
	severity := "warning"
	if p.Critical {
		severity = "critical"
	}
	of.gauge("tarn_problems", "Problems that tarn status lists, by kind; alert is the rule that fires for them.", float64(p.Count),
		"kind", p.Kind, "severity", severity, "alert", p.Alert)
}

func (s ShareSample) tell(of scrape) {
	of.gauge("tarn_share_info", "Always 1; the labels describe the share.", 1, "name", s.Name, "project", s.Project, "primary_host", s.PrimaryHost, "policy", s.Policy)
	of.gauge("tarn_share_epoch", "Fencing epoch; it never falls.", float64(s.Epoch))
	of.gauge("tarn_failover_data_loss_bound_seconds", "Upper bound of the time whose writes the share's last failover lost; absent if none.", s.LossBound)
	of.gauge("tarn_share_served", "1 while clients reach the share, 0 while they do not; absent while that is not known or changes, as when a share is made or promoted.", s.Served)
	if s.Losses > 0 {
		of.gauge("tarn_share_losses", "Forced promotions that lost writes, until somebody has acknowledged it; absent if none.", float64(s.Losses))
	}
	if s.Unknown > 0 {
		of.gauge("tarn_share_unknown_replicas", "Replicas with newer data that a restored state does not know, and that an operator has to decide about; absent if none.", float64(s.Unknown))
	}
	if s.FailoverBlocked {
		of.gauge("tarn_auto_failovers_blocked", "1 while the share ought to fail over by itself and cannot; absent otherwise.", 1)
	}
	writers := s.Writers
	if s.PrimaryHost != "" && !slices.Contains(writers, s.PrimaryHost) {
		// A share that nobody serves has a series too, or "sum != 1" would not see it.
		writers = append(slices.Clip(writers), s.PrimaryHost)
	}
	for _, host := range writers {
		of.gauge("tarn_share_primary", "1 for each host that accepts writes for the share: exactly one in health. A host that is silent accepts none.",
			boolValue(slices.Contains(s.Writers, host)), "host", host)
	}
}

func (r ReplicaSample) tell(of scrape) {
	of.gauge("tarn_replica_info", "Always 1; ref is the share's name and the replica's zone.", 1, "ref", r.ShareName+"/"+r.Zone, "host", r.Host)
	for _, state := range ReplicaStates() {
		of.gauge("tarn_replica_state", "1 for the state that the replica is in, 0 for the others.", boolValue(state == r.State), "state", state)
	}
	if r.RPO > 0 {
		of.gauge("tarn_replica_rpo_target_seconds", "Lag that the share's type promises.", r.RPO)
	}
	of.gauge("tarn_replica_lag_seconds", "Time since the copy was last known equal to the primary's live data, at the least; grows while its agent is silent; absent until a first copy is there.", r.Lag)
	of.gauge("tarn_replica_lag_bytes", "Bytes written on the primary that the replica lacks.", r.LagBytes)
	of.gauge("tarn_replica_lag_snapshots", "Snapshots that the replica lacks.", r.LagSnapshots)
	of.gauge("tarn_replica_acked_snapshot_timestamp_seconds", "When the newest acknowledged snapshot was taken, by the primary's clock.", r.AckedSnapshot)
}

func (h HostSample) tell(of scrape) {
	of.gauge("tarn_host_up", "1 while the leader hears the host's reports.", boolValue(h.Up), "zone", h.Zone)
	of.gauge("tarn_host_replicas", "Replicas placed on the host.", float64(h.Replicas))
	of.gauge("tarn_host_fence_degraded", "1 while what ends a lease on the host is weaker than the host registered with.", boolValue(h.FenceDegraded))
	of.gauge("tarn_host_other_life", "1 while a copy of the running host, which had to stop, is heard of beside it.", boolValue(h.OtherLife))
}

// tell is shared by leader and agent; labels tell host and pool apart.
func (p PoolSample) tell(of scrape) {
	of.gauge("tarn_pool_size_bytes", "Size of the pool.", p.Size)
	of.gauge("tarn_pool_free_bytes", "Unused space of the pool.", p.Free)
	of.gauge("tarn_pool_reserved_bytes", "Space that the scheduler leaves free.", p.Reserve)
	of.gauge("tarn_pool_healthy", "1 while the pool's health is ONLINE.", boolValue(p.Healthy))
}
