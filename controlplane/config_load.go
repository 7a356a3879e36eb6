package controlplane

import (
	"sort"
	"time"

	"tarn/internal/config"
)

// LoadConfig reads a controlplane.toml, applies Defaults and validates the result. The error lists
// every problem, and gives the line numbers of unknown keys.
func LoadConfig(path string) (Config, error) { return config.Load[Config](path) }

// Validate returns every rule that c breaks, each naming its key. It expects
// Defaults to have been applied.
func (c Config) Validate() []error {
	v := &config.Problems{}
	v.Check(c.DataDir != "", "data_dir is required")
	v.Check(c.BootstrapExpect >= 0 && c.BootstrapExpect <= 9, "bootstrap_expect is %d, 0 to 9 are allowed", c.BootstrapExpect)
	v.Check(c.BootstrapExpect < 2 || len(c.Join) > 0, "bootstrap_expect above 1 needs join: the address of another node")
	v.Listens("listen", c.Listen)
	v.Reachable("advertise", c.Advertise)
	for _, a := range c.Join {
		v.Reachable("join", a)
	}
	v.DNSNames("dns_names", c.DNSNames)
	v.Listens("admin.listen", c.Admin.Listen)
	c.Gossip.Validate(v)
	c.Raft.validate(v)
	v.All = append(v.All, c.Lease.problems()...)
	c.Keystone.Validate(v)
	validateStonith(v, c.Stonith)
	v.AtLeast("hosts.ttl", c.Hosts.TTL, 100*time.Millisecond)
	v.Check(c.Hosts.ReportInterval > 0 && c.Hosts.ReportInterval < c.Hosts.TTL,
		"hosts.report_interval is %s, it must be below hosts.ttl = %s", c.Hosts.ReportInterval, c.Hosts.TTL)
	v.AtLeast("soft_deleted_share_retention_time", c.SoftDeletedShareRetentionTime, time.Second)
	v.AtLeast("replica_state_update_interval", c.ReplicaStateUpdateInterval, time.Second)
	c.Log.Validate(v)
	sort.SliceStable(v.All, func(i, j int) bool { return v.All[i].Error() < v.All[j].Error() })
	return v.All
}

func (r RaftConfig) validate(v *config.Problems) {
	v.AtLeast("raft.heartbeat_timeout", r.HeartbeatTimeout, 100*time.Millisecond)
	v.AtLeast("raft.election_timeout", r.ElectionTimeout, r.HeartbeatTimeout)
	v.Check(r.LeaderLeaseTimeout > 0 && r.LeaderLeaseTimeout <= r.HeartbeatTimeout,
		"raft.leader_lease_timeout is %s, it must not exceed raft.heartbeat_timeout = %s", r.LeaderLeaseTimeout, r.HeartbeatTimeout)
	v.AtLeast("raft.store_timeout", r.StoreTimeout, time.Second)
	v.AtLeast("raft.promote_after", r.PromoteAfter, 100*time.Millisecond)
}
