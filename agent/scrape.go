package agent

import (
	"math"

	"tarn/agent/hostparts"
	"tarn/agent/pools"
	"tarn/metrics"
)

// local collects the agent's metric values for one Prometheus scrape.
func (a *Agent) local() metrics.Local {
	l := metrics.Local{
		Replicas:            a.reports.samples(),
		Pools:               a.pools.samples(a.cfg),
		LeaseRemaining:      math.NaN(),
		ControlContact:      math.NaN(),
		LeasedShares:        a.lease.Count(),
		AssignmentsRevision: a.workers.Revision(),
		DeadmanUp:           a.lease.DeadmanUp(),
	}
	view := a.localView()
	l.WithoutLeader = view.WithoutLeader.Seconds()
	l.SharesByRight = map[string]int{
		string(hostparts.Stopped):   0,
		string(hostparts.ByLease):   0,
		string(hostparts.ByPledges): 0,
		string(hostparts.Standing):  0,
	}
	for _, s := range view.Shares {
		l.SharesByRight[string(s.Right)]++
	}
	l.OrphanDatasets, l.OrphanedCopies = a.pools.orphanSamples()
	for peer, rtt := range a.feed.RoundTrips() {
		l.Links = append(l.Links, metrics.LinkSample{Host: a.cfg.Name, Peer: peer, RTT: rtt.Seconds()})
	}
	if end, ok := a.lease.Deadline(); ok {
		l.LeaseRemaining = (end - a.cfg.Clock()).Seconds()
	}
	if since, answered := a.control.silence(); answered {
		l.ControlContact = since.Seconds()
	}
	return l
}

func (p *hostPools) samples(cfg Config) []metrics.PoolSample {
	status := p.Status()
	var samples []metrics.PoolSample
	for _, c := range cfg.Pools {
		s := pools.Find(status, c.Name)
		samples = append(samples, metrics.PoolSample{
			Host: cfg.Name, Pool: c.Name, Size: float64(s.Size), Free: float64(s.Free),
			Reserve: float64(s.Size) * float64(c.ReservedPercentage) / 100, Healthy: s.Health == "ONLINE" && p.Missing(c.Name) == nil,
		})
	}
	return samples
}

// orphanSamples returns the number of orphans by pool, and the divergent copies whose replicas are gone.
func (p *hostPools) orphanSamples() (counts map[string]int, copies []metrics.CopySample) {
	for _, c := range p.orphans.Divergent() {
		copies = append(copies, metrics.CopySample{Share: c.GetShareId(), Bytes: float64(c.GetUsedBytes())})
	}
	return p.orphans.Counts(), copies
}
