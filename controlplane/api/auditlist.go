package api

import (
	"cmp"
	"context"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ListAuditRecords implements tarnv1connect.OperatorServiceHandler.
func (s *operators) ListAuditRecords(ctx context.Context, req *tarnv1.ListAuditRecordsRequest) (*tarnv1.ListAuditRecordsResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	limit := cmp.Or(int(req.GetLimit()), gate.MaxPage)
	out := &tarnv1.ListAuditRecordsResponse{HeadSeq: v.AuditHead().GetSeq(), HeadHash: v.AuditHead().GetHash()}
	found := findAuditRecords(v, req)
	switch {
	case len(found) <= limit:
		out.Records = found
	case req.GetNewest():
		out.Records = found[len(found)-limit:]
	default:
		out.Records = found[:limit]
		out.NextAfterSeq = found[limit-1].GetSeq()
	}
	if req.GetKept() && len(out.GetRecords()) > 0 {
		first, last := out.GetRecords()[0].GetSeq(), out.GetRecords()[len(out.GetRecords())-1].GetSeq()
		out.Links = linksOf(v, req, first, last)
	}
	return out, nil
}

// findAuditRecords returns all audit records that match the request, in ascending order.
func findAuditRecords(v *raftfsm.View, req *tarnv1.ListAuditRecordsRequest) (found []*tarnv1.AuditRecord) {
	if req.GetKept() {
		for r := range v.KeptAudit(req.GetAfterSeq()) {
			if matchesAuditFilters(req, r) {
				found = append(found, r)
			}
		}
	}
	for r := range v.AuditRecords(req.GetAfterSeq()) {
		if matchesAuditFilters(req, r) {
			found = append(found, r)
		}
	}
	return found
}

func matchesAuditFilters(req *tarnv1.ListAuditRecordsRequest, r *tarnv1.AuditRecord) bool {
	return (req.GetBeforeSeq() == 0 || r.GetSeq() < req.GetBeforeSeq()) &&
		matches(req.GetActor(), r.GetActor()) && matches(req.GetAction(), r.GetAction()) &&
		(matches(req.GetObjectId(), r.GetObjectId()) || matches(req.GetObjectId(), r.GetShareId()))
}

func linksOf(v *raftfsm.View, req *tarnv1.ListAuditRecordsRequest, first, last uint64) (links []*tarnv1.AuditLink) {
	for r, l := range v.KeptAudit(first - 1) {
		if r.GetSeq() <= last && matchesAuditFilters(req, r) {
			links = append(links, l)
		}
	}
	return links
}
