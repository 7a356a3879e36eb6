package api

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// applySpecs validates specs and stores them in s, with the fields derived from them. own lists the
// keys that the share overrides. It serves both new and existing shares.
func applySpecs(s *tarnv1.Share, specs map[string]string, own []string) (extraspec.Specs, error) {
	parsed, err := extraspec.Parse(specs)
	if bad, ok := errors.AsType[*extraspec.Error](err); ok {
		return parsed, &gate.InvalidError{Violations: bad.Violations}
	}
	s.ExtraSpecs, s.OwnSpecKeys = specs, own
	s.Rpo = durationpb.New(parsed.RPO)
	s.SnapshotSupport, s.CreateShareFromSnapshotSupport = parsed.SnapshotSupport, parsed.CreateShareFromSnapshotSupport
	s.RevertToSnapshotSupport = parsed.RevertToSnapshotSupport
	return parsed, nil
}

// SetShareSpecs implements tarnv1connect.ShareServiceHandler.
func (s *shares) SetShareSpecs(ctx context.Context, req *tarnv1.SetShareSpecsRequest) (*tarnv1.SetShareSpecsResponse, error) {
	who := gate.From(ctx)
	if req.GetDryRun() {
		v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
		if err != nil {
			return nil, err
		}
		share, err := who.Share(v, req.GetId())
		if err != nil {
			return nil, err
		}
		return &tarnv1.SetShareSpecsResponse{Share: s.shareWithServing(v, who, share), Change: planSpecs(v, share, req).report}, nil
	}
	var plan *specsPlan
	var err error
	for range maxPlacings {
		var share *tarnv1.Share
		share, err = record[*tarnv1.Share](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
			share, err := who.Share(v, req.GetId())
			if err != nil {
				return nil, err
			}
			plan = planSpecs(v, share, req)
			return &raftv1.Command{Verb: &raftv1.Command_SetShareSpecs{SetShareSpecs: plan.verb}}, plan.err
		}))
		if err == nil {
			out := &tarnv1.SetShareSpecsResponse{Share: s.shareWithServing(s.State.View(), who, share)}
			if plan != nil { // nil for a retry, which returns the stored outcome
				out.Change = plan.report
			}
			return out, nil
		}
		// If the caller named no revision, retry after a concurrent change of the share.
		if no, ok := errors.AsType[*raftfsm.Error](err); !ok || no.Code != raftfsm.Aborted || req.GetRevision() != 0 {
			break
		}
	}
	return nil, err
}

// ApplyShareTypePreview implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) ApplyShareTypePreview(ctx context.Context, req *tarnv1.ApplyShareTypePreviewRequest) (*tarnv1.ApplyShareTypePreviewResponse, error) {
	v, kind, err := readOne(ctx, s.core, req, gate.Caller.ShareType)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ApplyShareTypePreviewResponse{}
	all := func(share *tarnv1.Share) bool { return !raftfsm.IsMember(share) } // members follow their group
	order := func(share *tarnv1.Share) gate.Cursor { return byTime(share.GetCreatedAt(), share.GetId()) }
	var found []*tarnv1.Share
	found, out.NextPageToken, out.Shares = page(v.SharesOfType(kind.GetId()), all, order, window{limit: req.GetLimit(), token: req.GetPageToken()})
	for _, share := range found {
		c := planSpecs(v, share, &tarnv1.SetShareSpecsRequest{Id: share.GetId(), FollowType: true, ResetAll: req.GetResetAll()}).report
		if len(c.GetChanges())+len(c.GetObstacles())+len(c.GetUnmet()) > 0 {
			out.Changes = append(out.Changes, c)
		}
	}
	return out, nil
}

// specsPlan is the command and the report that a SetShareSpecs request yields for one share.
type specsPlan struct {
	verb   *raftv1.SetShareSpecs
	report *tarnv1.ShareSpecsChange
	// err is set if the change is impossible. The report lists it as obstacles.
	err error
}

func planSpecs(v *raftfsm.View, share *tarnv1.Share, req *tarnv1.SetShareSpecsRequest) *specsPlan {
	kind, _ := v.ShareType(share.GetShareTypeId())
	if raftfsm.IsMember(share) && !req.GetFollowType() {
		kind = &tarnv1.ShareType{ExtraSpecs: v.InheritedSpecs(share)} // a key that is reset gets that value
	}
	specs, own := wantedSpecs(share, kind, req)
	p := &specsPlan{report: &tarnv1.ShareSpecsChange{
		ShareId: share.GetId(), ShareName: share.GetName(), ProjectId: share.GetProjectId(), Revision: share.GetRevision(),
	}}
	if req.GetFollowType() {
		p.keepFixed(share.GetExtraSpecs(), specs)
	}
	p.listChanges(share.GetExtraSpecs(), specs)
	if req.GetFollowType() {
		p.listKeptKeys(specs, kind.GetExtraSpecs(), own)
	}
	p.verb = &raftv1.SetShareSpecs{Id: share.GetId(), ExpectedRevision: cmp.Or(req.GetRevision(), share.GetRevision()), Promise: &tarnv1.Share{}, Now: req.GetNow()}
	var next *tarnv1.Share
	if next, p.err = p.preview(v, share, specs, own); p.err != nil {
		p.report.Obstacles = violationsOf(p.err)
		return p
	}
	unmet := unmetPromises(v, next)
	if !req.GetFollowType() { // report only the specs that this change leaves newly unmet
		before := unmetPromises(v, share)
		unmet = slices.DeleteFunc(unmet, func(u *tarnv1.UnmetPromise) bool {
			return slices.ContainsFunc(before, func(o *tarnv1.UnmetPromise) bool { return proto.Equal(o, u) })
		})
	}
	p.report.Unmet = append(p.report.Unmet, unmet...)
	return p
}

// wantedSpecs returns the extra specs that the share has after req, and the sorted keys that it
// overrides.
func wantedSpecs(share *tarnv1.Share, kind *tarnv1.ShareType, req *tarnv1.SetShareSpecsRequest) (specs map[string]string, own []string) {
	specs = maps.Clone(share.GetExtraSpecs())
	if specs == nil {
		specs = map[string]string{}
	}
	mine := map[string]bool{}
	for _, key := range share.GetOwnSpecKeys() {
		mine[key] = !req.GetResetAll()
	}
	follow := req.GetResetKeys()
	if req.GetFollowType() {
		follow = slices.Concat(follow, slices.Collect(maps.Keys(specs)), slices.Collect(maps.Keys(kind.GetExtraSpecs())))
	}
	for _, key := range req.GetResetKeys() {
		mine[key] = false
	}
	for _, key := range follow {
		if mine[key] {
			continue
		}
		delete(specs, key)
		if value, has := kind.GetExtraSpecs()[key]; has {
			specs[key] = value
		}
	}
	for _, key := range req.GetUnsetKeys() {
		delete(specs, key)
		mine[key] = true
	}
	for key, value := range req.GetExtraSpecs() {
		specs[key], mine[key] = value, true
	}
	maps.DeleteFunc(mine, func(_ string, is bool) bool { return !is })
	return specs, slices.Sorted(maps.Keys(mine))
}

// listChanges adds each key whose value differs between old and next to the report.
func (p *specsPlan) listChanges(old, next map[string]string) {
	keys := slices.Concat(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(next)))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if old[key] != next[key] {
			p.report.Changes = append(p.report.Changes, &tarnv1.SpecChange{Key: key, From: old[key], To: next[key]})
		}
	}
}

// listKeptKeys adds to the report each overridden key whose value differs from the type's.
func (p *specsPlan) listKeptKeys(next, kind map[string]string, own []string) {
	for _, key := range own {
		if next[key] != kind[key] {
			p.report.KeptKeys = append(p.report.KeptKeys, key)
		}
	}
}

// violationsOf converts err into the obstacles of a preview.
func violationsOf(err error) []*tarnv1.FieldViolation {
	if bad, ok := errors.AsType[*gate.InvalidError](err); ok {
		return bad.Violations
	}
	if no, ok := errors.AsType[*raftfsm.Error](err); ok {
		return []*tarnv1.FieldViolation{{Field: no.Field, Rule: no.Message}}
	}
	if coded, ok := errors.AsType[*connect.Error](err); ok {
		return []*tarnv1.FieldViolation{{Rule: coded.Message()}}
	}
	return []*tarnv1.FieldViolation{{Rule: err.Error()}}
}
