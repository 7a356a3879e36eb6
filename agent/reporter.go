package agent

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// coalesce is how long changes are gathered into one report.
const coalesce = 100 * time.Millisecond

// reporter tells the leader what is on this host: changes soon, everything every interval. It
// passes on what the answers say.
type reporter struct {
	cfg       Config
	control   *controlLink
	lease     *hostLease
	pools     *hostPools
	peers     *peers
	ring      *ringPart
	inquiries *inquiries
	reports   *reports
	live      *liveness
	clients   *connections
}

// Run reports, and answers the leader's questions, until ctx ends.
func (r *reporter) Run(ctx context.Context) error { return runAll(ctx, r.send, r.inquiries.run) }

// send reports until ctx ends.
func (r *reporter) send(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	full := true
	var next time.Time // of the full report
	for failing := false; ; {
		r.live.beat(loopReports)
		select {
		case <-ctx.Done():
			return nil
		case <-r.reports.news:
			if wait(ctx, coalesce) != nil {
				return nil
			}
		case <-timer.C:
		}
		full = full || !time.Now().Before(next)
		want, err := r.once(ctx, full)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			if !failing {
				r.cfg.Logger.Warn("report was not taken", "err", err)
			}
			failing = true
			timer.Reset(min(r.cfg.ReportInterval, time.Second))
			continue
		}
		switch {
		case full:
			next = time.Now().Add(r.cfg.ReportInterval)
		case want:
			next = time.Time{}
		}
		// One that was to be full and could not yet be is tried again with the next change, for a
		// leader that has none of this session.
		failing, full = false, want
		timer.Reset(time.Until(next))
	}
}

// once sends one report; what it could not send stays changed. It tells if the leader
// wants a full one.
func (r *reporter) once(ctx context.Context, full bool) (want bool, err error) {
	req := r.reports.compose(full)
	req.HostId, req.SessionId = r.control.host, r.control.session
	req.FenceClass, req.FenceTrouble = r.lease.enforcedBy()
	req.SentAt, req.CertificateEndsAt = timestamppb.Now(), timestamppb.New(r.peers.material.NotAfter())
	r.lease.saved.tellEnded(req.GetReplicas())
	if full {
		req.Pools = poolReports(r.pools.Status())
		req.Connections = r.clients.report(r.lease.workers.assignments())
	}
	req.Answers, req.Purges = r.inquiries.take(), r.pools.purges.Reports()
	r.pools.orphans.Tell(req)
	req.Gossip, req.RevocationsDigest = r.ring.state(), r.peers.Digest()
	resp, err := call(ctx, r.control, "Report", callTimeout, r.control.Report, req)
	if err != nil {
		r.reports.giveBack(req)
		r.inquiries.notSent(req.GetAnswers(), err)
	} else {
		r.peers.revoke(resp.GetRevocations())
		r.inquiries.sent(req.GetAnswers())
		r.inquiries.ask(resp.GetInquiries())
		r.ring.follow(resp.GetGossip())
		r.clients.note(resp.GetConnections()...)
	}
	return resp.GetWantFull(), err
}

func poolReports(status []zfs.PoolStatus) []*tarnv1.PoolReport {
	var pools []*tarnv1.PoolReport
	for _, p := range status {
		pools = append(pools, &tarnv1.PoolReport{
			Name: p.Name, TotalCapacityGib: float64(p.Size) / gib, FreeCapacityGib: float64(p.Free) / gib, Health: p.Health,
		})
	}
	return pools
}
