package api

import (
	"context"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// accessRules is AccessRuleService.
type accessRules struct{ *core }

// AllowAccess implements tarnv1connect.AccessRuleServiceHandler.
func (s *accessRules) AllowAccess(ctx context.Context, req *tarnv1.AllowAccessRequest) (*tarnv1.AccessRule, error) {
	wanted, who := newRule(req), gate.From(ctx)
	return s.changeRule(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if old, ok := v.AccessRule(wanted.GetId()); ok && who.MayWrite(old.GetProjectId()) {
			return nil, repeatedCreate("access rule", old, raftfsm.SameRule(old, wanted))
		}
		if _, err := who.Share(v, req.GetShareId()); err != nil {
			return nil, err
		}
		allow := &raftv1.AllowAccess{AccessRule: wanted}
		for _, action := range req.GetLocks() {
			allow.Locks = append(allow.Locks, newLock(who, &tarnv1.CreateLockRequest{
				ShareId: req.GetShareId(), AccessRuleId: wanted.GetId(), Action: action, LockReason: req.GetLockReason(),
			}))
		}
		return &raftv1.Command{Verb: &raftv1.Command_AllowAccess{AllowAccess: allow}}, nil
	})
}

func newRule(req *tarnv1.AllowAccessRequest) *tarnv1.AccessRule {
	// Validation has made sure that there is a canonical form.
	to, _ := gate.CanonicalClient(req.GetAccessTo())
	level := req.GetAccessLevel()
	if level == tarnv1.AccessLevel_ACCESS_LEVEL_UNSPECIFIED {
		level = tarnv1.AccessLevel_ACCESS_LEVEL_RW
	}
	return &tarnv1.AccessRule{
		Id: idOr(req.GetId()), ShareId: req.GetShareId(), AccessType: gate.AccessIP,
		AccessTo: to, AccessToGiven: req.GetAccessTo(), AccessLevel: level, Metadata: req.GetMetadata(),
	}
}

func (s *accessRules) changeRule(ctx context.Context, b build) (*tarnv1.AccessRule, error) {
	r, err := record[*tarnv1.AccessRule](s.change(ctx, b))
	if err != nil {
		return nil, err
	}
	return redactRule(s.State.View(), gate.From(ctx), r), nil
}

// GetAccessRule implements tarnv1connect.AccessRuleServiceHandler.
func (s *accessRules) GetAccessRule(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.AccessRule, error) {
	v, r, err := readOne(ctx, s.core, req, gate.Caller.AccessRule)
	if err != nil {
		return nil, err
	}
	return redactRule(v, gate.From(ctx), r), nil
}

// ListAccessRules implements tarnv1connect.AccessRuleServiceHandler.
func (s *accessRules) ListAccessRules(ctx context.Context, req *tarnv1.ListAccessRulesRequest) (*tarnv1.ListAccessRulesResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	share, err := gate.From(ctx).Share(v, req.GetShareId())
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ListAccessRulesResponse{}
	for r := range v.AccessRulesOfShare(share.GetId()) {
		out.AccessRules = append(out.AccessRules, redactRule(v, gate.From(ctx), r))
	}
	return out, nil
}

// UpdateAccessRule implements tarnv1connect.AccessRuleServiceHandler.
func (s *accessRules) UpdateAccessRule(ctx context.Context, req *tarnv1.UpdateAccessRuleRequest) (*tarnv1.AccessRule, error) {
	who := gate.From(ctx)
	return s.changeRule(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if _, err := who.AccessRule(v, req.GetId()); err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_UpdateAccess{UpdateAccess: &raftv1.UpdateAccess{
			Id: req.GetId(), AccessLevel: req.GetAccessLevel(), Metadata: req.GetMetadata(),
		}}}, nil
	})
}

// DenyAccess implements tarnv1connect.AccessRuleServiceHandler.
func (s *accessRules) DenyAccess(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	who := gate.From(ctx)
	return emptyResponse(s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		if _, err := who.AccessRule(v, req.GetId()); err != nil {
			return nil, err
		}
		return &raftv1.Command{Verb: &raftv1.Command_DenyAccess{DenyAccess: &raftv1.DenyAccess{Id: req.GetId()}}}, nil
	}))
}
