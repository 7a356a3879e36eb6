package agent

import (
	"math"
	"time"

	"tarn/agent/hostparts"
	"tarn/agent/pools"
	"tarn/metrics"
)

// local collects the agent's metric values for one Prometheus scrape.
func (a *Agent) local() metrics.Local {
	l := metrics.Local{
		Replicas: a.reporter.reports.samples(), Pools: a.pools.samples(a.cfg), LeaseRemaining: math.NaN(), ControlContact: math.NaN(),
		LeasedShares: a.lease.Count(), AssignmentsRevision: a.workers.Revision(), OrphanDatasets: a.pools.orphans.Counts(),
		DeadmanUp: a.lease.deadman != nil && a.lease.deadman.Up(),
	}
	view := a.localView()
	l.WithoutLeader, l.SharesByRight = view.WithoutLeader.Seconds(), map[string]int{string(hostparts.Stopped): 0, string(hostparts.ByLease): 0, string(hostparts.ByPledges): 0, string(hostparts.Standing): 0}
	for _, s := range view.Shares {
		l.SharesByRight[string(s.Right)]++
	}
	for _, c := range a.pools.orphans.Divergent() {
		l.OrphanedCopies = append(l.OrphanedCopies, metrics.CopySample{Share: c.GetShareId(), Bytes: float64(c.GetUsedBytes())})
	}
	for peer, rtt := range a.streams.feed.RoundTrips() {
		l.Links = append(l.Links, metrics.LinkSample{Host: a.cfg.Name, Peer: peer, RTT: rtt.Seconds()})
	}
	if end, ok := a.lease.Deadline(); ok {
		l.LeaseRemaining = (end - a.cfg.Clock()).Seconds()
	}
	if at := a.control.answered.Load(); at != 0 {
		l.ControlContact = time.Since(time.Unix(0, at)).Seconds()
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
