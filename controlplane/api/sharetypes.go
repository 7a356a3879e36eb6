package api

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// shareTypes is ShareTypeService.
type shareTypes struct{ *core }

// CreateShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) CreateShareType(ctx context.Context, req *tarnv1.CreateShareTypeRequest) (*tarnv1.ShareType, error) {
	if bad := extraspec.Validate(req.GetExtraSpecs()); len(bad) > 0 {
		return nil, &gate.InvalidError{Violations: bad}
	}
	kind := &tarnv1.ShareType{
		Id: idOr(req.GetId()), Name: req.GetName(), Description: req.GetDescription(),
		ExtraSpecs: req.GetExtraSpecs(), IsPublic: req.IsPublic == nil || req.GetIsPublic(),
	}
	return record[*tarnv1.ShareType](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		defaultKeyCopying(v, kind, nil)
		return putType(kind, 0), nil
	}))
}

func putType(t *tarnv1.ShareType, expected uint64) *raftv1.Command {
	return &raftv1.Command{Verb: &raftv1.Command_PutShareType{PutShareType: &raftv1.PutShareType{
		ShareType: t, ExpectedRevision: expected,
	}}}
}

// edit applies f to a copy of a share type and stores the result, unless the type was changed
// concurrently. A revision of 0 accepts the current one.
func (s *shareTypes) edit(ctx context.Context, ref string, revision uint64, f func(*tarnv1.ShareType) error) (*tarnv1.ShareType, error) {
	who := gate.From(ctx)
	return record[*tarnv1.ShareType](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		stored, err := who.ShareType(v, ref)
		if err != nil {
			return nil, err
		}
		revision = cmp.Or(revision, stored.GetRevision())
		next := proto.CloneOf(stored)
		if err := f(next); err != nil {
			return nil, err
		}
		defaultKeyCopying(v, next, stored)
		return putType(next, revision), nil
	}))
}

// UpdateShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) UpdateShareType(ctx context.Context, req *tarnv1.UpdateShareTypeRequest) (*tarnv1.ShareType, error) {
	return s.edit(ctx, req.GetId(), req.GetRevision(), func(t *tarnv1.ShareType) error {
		if req.Name != nil {
			t.Name = req.GetName()
		}
		if req.Description != nil {
			t.Description = req.GetDescription()
		}
		if req.IsPublic != nil {
			t.IsPublic = req.GetIsPublic()
		}
		if req.IsDefault != nil {
			t.IsDefault = req.GetIsDefault()
		}
		return nil
	})
}

// SetExtraSpecs implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) SetExtraSpecs(ctx context.Context, req *tarnv1.SetExtraSpecsRequest) (*tarnv1.ShareType, error) {
	return s.edit(ctx, req.GetId(), 0, func(t *tarnv1.ShareType) error {
		if t.ExtraSpecs == nil {
			t.ExtraSpecs = map[string]string{}
		}
		maps.Copy(t.ExtraSpecs, req.GetExtraSpecs())
		return checkSpecs(t)
	})
}

// UnsetExtraSpecs implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) UnsetExtraSpecs(ctx context.Context, req *tarnv1.UnsetExtraSpecsRequest) (*tarnv1.ShareType, error) {
	return s.edit(ctx, req.GetId(), 0, func(t *tarnv1.ShareType) error {
		for _, k := range req.GetKeys() {
			if _, ok := t.GetExtraSpecs()[k]; !ok {
				return gate.NotFound("extra spec", k)
			}
			delete(t.ExtraSpecs, k)
		}
		return checkSpecs(t)
	})
}

func checkSpecs(t *tarnv1.ShareType) error {
	if bad := extraspec.Validate(t.GetExtraSpecs()); len(bad) > 0 {
		return &gate.InvalidError{Violations: bad}
	}
	return nil
}

// AddProjectAccess implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) AddProjectAccess(ctx context.Context, req *tarnv1.ProjectAccessRequest) (*tarnv1.ShareType, error) {
	return s.edit(ctx, req.GetId(), 0, func(t *tarnv1.ShareType) error {
		if t.GetIsPublic() {
			return gate.Refused(cause.Conflict, "id", "the share type is public, every project has access")
		}
		if !slices.Contains(t.GetProjectAccess(), req.GetProjectId()) {
			t.ProjectAccess = append(t.ProjectAccess, req.GetProjectId())
			slices.Sort(t.ProjectAccess)
		}
		return nil
	})
}

// RemoveProjectAccess implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) RemoveProjectAccess(ctx context.Context, req *tarnv1.ProjectAccessRequest) (*tarnv1.ShareType, error) {
	return s.edit(ctx, req.GetId(), 0, func(t *tarnv1.ShareType) error {
		i := slices.Index(t.GetProjectAccess(), req.GetProjectId())
		if i < 0 {
			return gate.NotFound("access of project", req.GetProjectId())
		}
		t.ProjectAccess = slices.Delete(t.ProjectAccess, i, i+1)
		return nil
	})
}

// DeleteShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) DeleteShareType(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	who := gate.From(ctx)
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		t, err := who.ShareType(v, req.GetId())
		if err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_DeleteShareType{DeleteShareType: &raftv1.DeleteShareType{Id: t.GetId()}}}, nil
	}))
}

// GetShareType implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) GetShareType(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.ShareType, error) {
	_, t, err := readOne(ctx, s.core, req, gate.Caller.ShareType)
	if err != nil {
		return nil, err
	}
	return redactType(gate.From(ctx), t), nil
}

// ListShareTypes implements tarnv1connect.ShareTypeServiceHandler.
func (s *shareTypes) ListShareTypes(ctx context.Context, req *tarnv1.ListShareTypesRequest) (*tarnv1.ListShareTypesResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	keep := func(t *tarnv1.ShareType) bool { return who.MayUse(t) && matches(req.GetName(), t.GetName()) }
	order := func(t *tarnv1.ShareType) gate.Cursor { return byTime(t.GetCreatedAt(), t.GetId()) }
	found, next, _ := page(v.ShareTypes(), keep, order, window{limit: req.GetLimit(), token: req.GetPageToken()})
	out := &tarnv1.ListShareTypesResponse{NextPageToken: next}
	for _, t := range found {
		out.ShareTypes = append(out.ShareTypes, redactType(who, t))
	}
	return out, nil
}

// redactType hides from a project which other projects have access to a type.
func redactType(who gate.Caller, t *tarnv1.ShareType) *tarnv1.ShareType {
	if who.IsOperator() || len(t.GetProjectAccess()) == 0 {
		return t
	}
	out := proto.CloneOf(t)
	out.ProjectAccess = []string{who.Project}
	return out
}
