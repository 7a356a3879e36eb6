package scale

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// pledgeReport is as an agent's, which forgets a pledge once it has ended.
func (h *host) pledgeReport(a *tarnv1.Assignment) *tarnv1.PledgeReport {
	if a.GetPledge() == nil {
		return nil
	}
	out := &tarnv1.PledgeReport{Ended: a.GetSeal()}
	if v := h.granted[a.GetReplicaId()].GetTerms().GetVersion(); v != "" {
		out.Versions = []string{v}
	}
	if at, ok := h.pledges[a.GetReplicaId()]; ok && time.Since(at) < a.GetPledge().GetWait().AsDuration() {
		out.Ago, out.Runs, out.OwnerServes, out.Ended = durationpb.New(0), true, true, false
	} else {
		delete(h.pledges, a.GetReplicaId())
		delete(h.told, a.GetReplicaId())
	}
	return out
}

func (h *host) report(ctx context.Context) {
	whole := time.Now() // when all replicas have to be named
	for due := time.Now().Add(rand.N(h.fleet.times.report)); pause(ctx, time.Until(due), h.news); {
		if time.Now().Before(due) {
			pause(ctx, coalesce, nil)
		}
		periodic, full := !time.Now().Before(due), !time.Now().Before(whole)
		if full {
			whole = time.Now().Add(fullEvery*h.fleet.times.report + rand.N(fullEvery*h.fleet.times.report))
		}
		limited, cancel := context.WithTimeout(ctx, 2*h.fleet.times.report)
		req := h.compose(full, periodic && !full)
		resp, err := h.api.Agent.Report(limited, req)
		h.fleet.calls.reports.Add(1)
		h.fleet.calls.named.Add(int64(len(req.GetReplicas())))
		if roster := resp.GetGossip().GetRoster(); roster != nil {
			h.roster = roster.GetDigest()
		}
		switch cancel(); {
		case err != nil:
			h.fleet.calls.failed.Add(1)
			h.repeat(req)
			due = time.Now().Add(time.Second/2 + rand.N(time.Second))
		case periodic || full:
			due = time.Now().Add(h.fleet.times.report)
		}
		if resp.GetWantFull() {
			whole = first(whole, time.Now().Add(resp.GetFullAfter().AsDuration()))
		}
		due = first(due, whole)
	}
}

func first(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }

// repeat makes the next report name the changes of one that has failed.
func (h *host) repeat(failed *tarnv1.ReportRequest) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range failed.GetReplicas() {
		if !failed.GetFull() {
			h.changed[r.GetReplicaId()] = true
		}
	}
}

func (h *host) compose(full, confirms bool) *tarnv1.ReportRequest {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sequence++
	req := &tarnv1.ReportRequest{
		HostId: h.id, SessionId: h.session, Sequence: h.sequence, AssignmentsRevision: h.assigned.Revision, Full: full, RestUnchanged: confirms,
		FenceClass: tarnv1.FenceClass_FENCE_CLASS_HELPER, OrphansKnown: true, SentAt: timestamppb.Now(),
	}
	if full || confirms {
		req.Pools = []*tarnv1.PoolReport{{Name: "tank", TotalCapacityGib: 10_000, FreeCapacityGib: 10_000 - float64(h.assigned.Len()), Health: "ONLINE"}}
	}
	req.Gossip = &tarnv1.GossipState{Running: true, RosterDigest: h.roster}
	if confirms {
		for id, at := range h.pledges { // a pledge is reported when it begins and ends
			if !h.told[id] || time.Since(at) >= h.fleet.times.wait {
				h.changed[id], h.told[id] = true, true
			}
		}
	}
	if !full && !(confirms && h.fleet.writing.Load()) {
		for id := range h.changed {
			req.Replicas = append(req.Replicas, h.obeyed(h.byReplica[id]))
		}
		clear(h.changed)
		return req
	}
	for _, a := range h.assigned.All() {
		if head, _ := h.fleet.head(a.GetShareId()); full || h.changed[a.GetReplicaId()] || head != h.heads[a.GetReplicaId()] {
			req.Replicas = append(req.Replicas, h.obeyed(a))
		}
	}
	clear(h.changed)
	return req
}

// obeyed returns the report of a replica that is as its assignment asks.
func (h *host) obeyed(a *tarnv1.Assignment) *tarnv1.ReplicaReport {
	head, taken := h.fleet.head(a.GetShareId())
	h.heads[a.GetReplicaId()] = head
	r := &tarnv1.ReplicaReport{
		ReplicaId: a.GetReplicaId(), ShareId: a.GetShareId(), ObservedEpoch: a.GetEpoch(), ObservedRole: a.GetRole(), Ready: true,
		HeadGuid: head, HeadCreatedAt: taken, AppliedAccessRevision: a.GetExports().GetRevision(), AppliedSizeGib: a.GetSizeGib(),
		ResyncGeneration: a.GetResyncGeneration(), UsedBytes: 1 << 20, Mountpoint: "/tank/tarn/" + a.GetReplicaId(),
		History: &tarnv1.HistoryExtent{Bytes: 1 << 16}, Pledge: h.pledgeReport(a),
	}
	r.Exports = []*tarnv1.ReportedExport{{Path: "127.0.0.1:" + r.GetMountpoint()}}
	switch a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE:
		r.Idle, r.Writable = true, h.granted[a.GetReplicaId()].GetEpoch() == a.GetEpoch()
		r.Ready = r.GetWritable()
	case tarnv1.Role_ROLE_SECONDARY:
		r.Lag = durationpb.New(time.Second)
		if a.GetFinalGuid() == head {
			r.CheckedOpId = a.GetOpId()
		}
	case tarnv1.Role_ROLE_FENCED:
		ack := &tarnv1.DemoteAck{OpId: a.GetOpId(), Epoch: a.GetEpoch(), HeadGuid: head, HeadCreatedAt: taken}
		if r.DemoteAck = ack; a.GetSeal() {
			r.DemoteAck, r.SealAck = nil, ack
		}
	}
	return r
}
