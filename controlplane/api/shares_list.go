package api

import (
	"context"
	"iter"
	"slices"
	"strings"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ListShares implements tarnv1connect.ShareServiceHandler.
func (s *shares) ListShares(ctx context.Context, req *tarnv1.ListSharesRequest) (*tarnv1.ListSharesResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	if err := checkFilters(v, who, req.GetHost(), req.GetAvailabilityZone()); err != nil {
		return nil, err
	}
	sort, descending := strings.CutPrefix(req.GetSort(), "-")
	found, next, total := page(sharesIn(v, who, req), shareFilter(v, req), shareOrder(sort),
		window{limit: req.GetLimit(), token: req.GetPageToken(), descending: descending})
	out := &tarnv1.ListSharesResponse{NextPageToken: next, Total: total}
	serving := s.serving(v, who)
	for _, share := range found {
		redacted := redactShare(v, who, share)
		redacted.Serving = serving(share)
		out.Shares = append(out.Shares, redacted)
	}
	return out, nil
}

func sharesIn(v *raftfsm.View, who gate.Caller, req *tarnv1.ListSharesRequest) iter.Seq[*tarnv1.Share] {
	if req.GetAllProjects() {
		return v.Shares()
	}
	if !req.GetWithPublic() {
		return v.SharesOfProject(who.Project)
	}
	all := slices.Collect(v.SharesOfProject(who.Project))
	for s := range v.PublicShares() {
		if s.GetProjectId() != who.Project && !s.GetIsSoftDeleted() {
			all = append(all, s)
		}
	}
	return slices.Values(all)
}

func shareOrder(sort string) func(*tarnv1.Share) gate.Cursor {
	return func(s *tarnv1.Share) gate.Cursor {
		switch sort {
		case "name":
			return gate.Cursor{Text: s.GetName(), ID: s.GetId()}
		case "size_gib":
			return gate.Cursor{Number: s.GetSizeGib(), ID: s.GetId()}
		}
		return byTime(s.GetCreatedAt(), s.GetId())
	}
}

// shareFilter returns the predicate for the request's filters. It tests the stored fields first,
// because the derived ones cost a clone of the share.
func shareFilter(v *raftfsm.View, req *tarnv1.ListSharesRequest) func(*tarnv1.Share) bool {
	host := req.GetHost()
	if h, err := hostByRef(v, host); err == nil {
		host = h.GetName()
	}
	projected := req.GetStatus() != 0 || req.GetAvailabilityZone() != "" || req.GetHost() != ""
	return func(s *tarnv1.Share) bool {
		if s.GetIsSoftDeleted() != req.GetIsSoftDeleted() || !matches(req.GetName(), s.GetName()) || !strings.Contains(s.GetName(), req.GetNameContains()) ||
			!matches(req.GetShareTypeId(), s.GetShareTypeId()) || !matches(req.GetSnapshotId(), s.GetSnapshotId()) ||
			!containsPairs(s.GetMetadata(), req.GetMetadata()) {
			return false
		}
		if !matches(req.GetGroupId(), s.GetGroupId()) || raftfsm.IsMember(s) && req.GetGroupId()+req.GetName() == "" {
			return false
		}
		if !projected {
			return true
		}
		p := v.ExpandShare(s)
		return (req.GetStatus() == 0 || req.GetStatus() == p.GetStatus()) &&
			matches(req.GetAvailabilityZone(), p.GetAvailabilityZone()) && onHost(p.GetHost(), "", host)
	}
}

// matches reports whether filter is empty or equals value.
func matches(filter, value string) bool { return filter == "" || filter == value }

func containsPairs(have, want map[string]string) bool {
	for k, v := range want {
		if got, ok := have[k]; !ok || got != v {
			return false
		}
	}
	return true
}
