package api

import (
	"context"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// quotas is QuotaService.
type quotas struct{ *core }

// GetQuota implements tarnv1connect.QuotaServiceHandler.
func (s *quotas) GetQuota(ctx context.Context, req *tarnv1.GetQuotaRequest) (*tarnv1.QuotaSet, error) {
	project, err := gate.From(ctx).QuotaProject(req.GetProjectId())
	if err != nil {
		return nil, err
	}
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	user, err := quotaUserID(v, gate.From(ctx), req.GetUserId())
	if err != nil {
		return nil, err
	}
	return quotaSet(v, project, user, req.GetShareTypeId()), nil
}

func quotaSet(v *raftfsm.View, project, user, shareType string) *tarnv1.QuotaSet {
	usage := map[string]int64{}
	if project != "" {
		usage = v.Usage(project, user, shareType)
	}
	out := &tarnv1.QuotaSet{ProjectId: project, UserId: user, ShareTypeId: shareType, Quotas: map[string]*tarnv1.QuotaUsage{}}
	for key, limit := range v.EffectiveQuota(project, user, shareType) {
		out.Quotas[key] = &tarnv1.QuotaUsage{Limit: limit, InUse: usage[key]}
	}
	return out
}

// UpdateQuota implements tarnv1connect.QuotaServiceHandler.
func (s *quotas) UpdateQuota(ctx context.Context, req *tarnv1.QuotaLimits) (*tarnv1.QuotaSet, error) {
	limits := &tarnv1.QuotaLimits{
		ProjectId: req.GetProjectId(), UserId: req.GetUserId(), ShareTypeId: req.GetShareTypeId(),
		Limits: req.GetLimits(), Revision: req.GetRevision(),
	}
	if limits.GetProjectId() == gate.ClassDefaults {
		limits.ProjectId = ""
	}
	_, err := s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if err := checkQuotaType(v, limits.GetShareTypeId()); err != nil {
			return nil, err
		}
		var err error
		if limits.UserId, err = quotaUserID(v, gate.From(ctx), req.GetUserId()); err != nil {
			return nil, err
		}
		verb := &raftv1.PutQuota{Limits: limits, Force: req.GetForce()}
		return &raftv1.Command{Verb: &raftv1.Command_PutQuota{PutQuota: verb}}, nil
	})
	if err != nil {
		return nil, err
	}
	return quotaSet(s.State.View(), limits.GetProjectId(), limits.GetUserId(), limits.GetShareTypeId()), nil
}

func checkQuotaType(v *raftfsm.View, id string) error {
	if id == "" {
		return nil
	}
	if _, ok := v.ShareType(id); !ok {
		return gate.NotFound("share type", id)
	}
	return nil
}

// ResetQuota implements tarnv1connect.QuotaServiceHandler.
func (s *quotas) ResetQuota(ctx context.Context, req *tarnv1.GetQuotaRequest) (*tarnv1.Empty, error) {
	project, err := gate.From(ctx).QuotaProject(req.GetProjectId())
	if err != nil {
		return nil, err
	}
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		user, err := quotaUserID(v, gate.From(ctx), req.GetUserId())
		// Limits that are stored under a user's name instead of an id apply to no user, but must
		// remain removable.
		if _, stored := v.QuotaLimits(project, req.GetUserId(), ""); stored {
			user, err = req.GetUserId(), nil
		}
		if err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_ResetQuota{ResetQuota: &raftv1.ResetQuota{
			ProjectId: project, UserId: user, ShareTypeId: req.GetShareTypeId(),
		}}}, nil
	}))
}
