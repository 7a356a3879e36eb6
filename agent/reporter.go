package agent

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/assignments"
	"tarn/agent/foreign"
	"tarn/agent/hostparts"
	"tarn/agent/inquiry"
	"tarn/agent/pools"
	"tarn/agent/ring"
	"tarn/agent/workers"
	"tarn/internal/loop"
	"tarn/internal/protostrings"
	"tarn/internal/sysdisk"
	tarnv1 "tarn/proto/tarn/v1"
)

// coalesce is how long changes are collected into one report.
const coalesce = 100 * time.Millisecond

// reporter sends the host's state to the leader: changes promptly, and a full report every interval.
// It passes the contents of the responses on to the other components.
type reporter struct {
	cfg         Config
	control     *controlLink
	replicas    workers.View
	lease       interface{ Tell(*tarnv1.ReportRequest) }
	pools       *hostPools
	peers       *peers
	ring        *ring.Member
	inquiries   *inquiry.Queue
	reports     *reports
	news        loop.Signal
	newLeader   loop.Signal // a leader wants a full report, as one does that has just been elected
	live        *liveness
	clients     *connections
	closedPorts func() []string
	nfs         *nfsServer
	ways        *foreign.Watch
	offsite     *offsiteHost // nil unless the host is off-site
	saved       *assignments.Saved
	leader      leadersReports
	// mends is set once a report had text that is not UTF-8, such as a path in an error of ZFS.
	mends bool
}

// Run sends reports and answers the leader's inquiries until ctx ends.
func (r *reporter) Run(ctx context.Context) error {
	return loop.RunAll(ctx, r.send, r.listen, r.inquiries.Run)
}

// listen triggers a report as soon as the leader has a question, which comes with the answer to that. While it fails,
// questions wait for the next regular report.
func (r *reporter) listen(ctx context.Context) error {
	for ctx.Err() == nil {
		poll, end := context.WithCancel(ctx)
		var polling sync.WaitGroup
		polling.Go(func() {
			defer end()
			r.awaitInquiry(poll)
		})
		select {
		case <-poll.Done():
		case <-r.newLeader:
		}
		end()
		polling.Wait()
	}
	return nil
}

func (r *reporter) awaitInquiry(ctx context.Context) {
	wait := pollTime()
	resp, err := r.control.AwaitInquiry(ctx, &tarnv1.AwaitInquiryRequest{HostId: r.control.host, MaxWait: durationpb.New(wait)})
	if resp.GetAsked() {
		r.news.Send()
	}
	if err != nil && ctx.Err() == nil {
		r.cfg.Logger.Debug("the poll for questions has failed", "err", err)
		_ = loop.Sleep(ctx, wait)
	}
}

// send is the report loop. It runs until ctx ends.
func (r *reporter) send(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	full := true
	var next time.Time // when the next full report is due
	for failing := false; ; {
		r.live.beat(loopReports)
		select {
		case <-ctx.Done():
			return nil
		case <-r.news:
			if loop.Sleep(ctx, coalesce) != nil {
				return nil
			}
		case <-timer.C:
		}
		full = full || !time.Now().Before(next)
		want, err := r.sendOnce(ctx, full)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			if !failing {
				r.cfg.Logger.Warn("report was not taken", "err", err)
			}
			failing = true
			pause := min(r.cfg.ReportInterval, time.Second)
			timer.Reset(pause/2 + rand.N(pause)) // so that the hosts do not return to a new leader together
			continue
		}
		switch {
		case full:
			next = time.Now().Add(r.cfg.ReportInterval)
		case want:
			next = time.Time{}
		}
		// If the leader still wants a full report, for example because this one was incomplete, try
		// again with the next change.
		failing, full, next = false, want, r.leader.due(next)
		timer.Reset(time.Until(next))
	}
}

// sendOnce sends one report, and returns whether the leader wants a full report next. After a failure,
// the report's contents are queued again.
func (r *reporter) sendOnce(ctx context.Context, full bool) (want bool, err error) {
	req := r.reports.compose(full)
	req.HostId, req.SessionId = r.control.host, r.control.session
	req.SentAt = timestamppb.Now()
	req.CertificateEndsAt = timestamppb.New(r.peers.certificateEnds())
	req.SystemDisk = sysdisk.Look(r.cfg.DataDir)
	req.ClosedNfsAddresses, req.NfsDown = r.closedPorts(), r.nfs.down() != nil
	req.Ways = r.ways.Found()
	r.lease.Tell(req)
	r.saved.HoldBack(req.GetReplicas())
	r.leader.abridge(req, time.Now(), r.replicas.Assignment)
	if full {
		req.Pools = r.pools.reports()
		req.Connections = r.clients.report(r.replicas.Assignments())
	}
	req.Answers = r.inquiries.Take()
	if r.offsite != nil {
		req.HeldOrders, req.OverdueBackup = r.offsite.Report(), r.offsite.OverdueBackup()
	}
	r.pools.tell(req)
	req.Gossip, req.RevocationsDigest = r.ring.State(), r.peers.Digest()
	resp, err := call(ctx, r.control, "Report", hostparts.CallTimeout, r.control.Report, r.encodable(req))
	if err != nil {
		if _, unfit := proto.Marshal(req); unfit != nil {
			r.mends = true
		}
		r.reports.giveBack(req)
		r.leader.failed(req)
		r.inquiries.NotSent(req.GetAnswers(), err)
	} else {
		r.leader.answered(resp, time.Now())
		r.pools.hear(resp)
		r.peers.revoke(resp.GetRevocations())
		r.inquiries.Sent(req.GetAnswers())
		r.inquiries.Ask(resp.GetInquiries())
		if resp.GetWantFull() {
			r.newLeader.Send()
		}
		r.ring.Follow(resp.GetGossip())
		r.clients.note(resp.GetConnections()...)
	}
	return resp.GetWantFull(), err
}

// encodable returns req, or a copy of it with all text in UTF-8.
func (r *reporter) encodable(req *tarnv1.ReportRequest) *tarnv1.ReportRequest {
	if r.mends {
		req = proto.CloneOf(req)
		protostrings.Mend(req, func(_ protoreflect.FieldDescriptor, text string) string { return strings.ToValidUTF8(text, "?") })
	}
	return req
}

func (h *hostPools) reports() []*tarnv1.PoolReport {
	var all []*tarnv1.PoolReport
	for _, p := range h.Status() {
		all = append(all, &tarnv1.PoolReport{
			Name: p.Name, TotalCapacityGib: float64(p.Size) / gib, FreeCapacityGib: float64(p.Free) / gib, Health: p.Health,
			Shortages: h.rooms[p.Name].Shortages(), Integrity: h.damages[p.Name].Report(), Reservations: pools.ReportReservations(p.Reservations),
		})
	}
	return all
}
