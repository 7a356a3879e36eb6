package api

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// locks is LockService.
type locks struct{ *core }

// CreateLock implements tarnv1connect.LockServiceHandler.
func (s *locks) CreateLock(ctx context.Context, req *tarnv1.CreateLockRequest) (*tarnv1.Lock, error) {
	who := gate.From(ctx)
	return record[*tarnv1.Lock](s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		_, err := who.Share(v, req.GetShareId())
		return &raftv1.Command{Verb: &raftv1.Command_CreateLock{CreateLock: &raftv1.CreateLock{Lock: newLock(who, req)}}}, err
	}))
}

func newLock(who gate.Caller, req *tarnv1.CreateLockRequest) *tarnv1.Lock {
	return &tarnv1.Lock{
		Id: idOr(req.GetId()), ShareId: req.GetShareId(), AccessRuleId: req.GetAccessRuleId(),
		Action: cmp.Or(req.GetAction(), tarnv1.LockAction_LOCK_ACTION_DELETE), LockReason: req.GetLockReason(),
		UserId: who.Identity.ID, ByOperator: who.IsOperator(),
	}
}

// GetLock implements tarnv1connect.LockServiceHandler.
func (s *locks) GetLock(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Lock, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	return gate.From(ctx).Lock(v, req.GetId())
}

// ListLocks implements tarnv1connect.LockServiceHandler.
func (s *locks) ListLocks(ctx context.Context, req *tarnv1.ListLocksRequest) (*tarnv1.ListLocksResponse, error) {
	v, err := s.read(ctx, req.GetConsistency())
	if err != nil {
		return nil, err
	}
	who := gate.From(ctx)
	all := v.LocksOfProject(who.Project)
	if req.GetShareId() != "" {
		if _, err := who.Share(v, req.GetShareId()); err != nil {
			return nil, err
		}
		all = v.LocksOfShare(req.GetShareId())
	} else if req.GetAllProjects() {
		all = v.Locks()
	}
	order := func(l *tarnv1.Lock) gate.Cursor { return byTime(l.GetCreatedAt(), l.GetId()) }
	found, next, _ := list[*tarnv1.Lock]{listKey(who, req), all, v.Lock, func(*tarnv1.Lock) bool { return true }, order}.
		page(&s.orders, window{limit: req.GetLimit(), token: req.GetPageToken()})
	return &tarnv1.ListLocksResponse{Locks: found, NextPageToken: next}, nil
}

// UpdateLock implements tarnv1connect.LockServiceHandler.
func (s *locks) UpdateLock(ctx context.Context, req *tarnv1.UpdateLockRequest) (*tarnv1.Lock, error) {
	return record[*tarnv1.Lock](s.proposeAsOwner(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_UpdateLock{
		UpdateLock: &raftv1.UpdateLock{Id: req.GetId(), Action: req.GetAction(), LockReason: req.LockReason},
	}}))
}

// DeleteLock implements tarnv1connect.LockServiceHandler.
func (s *locks) DeleteLock(ctx context.Context, req *tarnv1.GetRequest) (*tarnv1.Empty, error) {
	return emptyResponse(s.proposeAsOwner(ctx, req.GetId(), &raftv1.Command{Verb: &raftv1.Command_DeleteLock{DeleteLock: &raftv1.DeleteLock{Id: req.GetId()}}}))
}

// proposeAsOwner proposes cmd if the caller created the lock or is an operator.
func (s *locks) proposeAsOwner(ctx context.Context, id string, cmd *raftv1.Command) (proto.Message, error) {
	who := gate.From(ctx)
	return s.change(ctx, func(v *raftfsm.View) (*raftv1.Command, error) {
		l, err := who.Lock(v, id)
		if err == nil && !who.OwnsLock(l) {
			err = gate.Denied("lock %s is of user %s: only that user or an operator may change it", id, l.GetUserId())
		}
		return cmd, err
	})
}
