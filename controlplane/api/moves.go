package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/workflow"
	"tarn/internal/promotion"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	moveQueued  = tarnv1.MoveState_MOVE_STATE_QUEUED
	moveRunning = tarnv1.MoveState_MOVE_STATE_RUNNING
	moveDone    = tarnv1.MoveState_MOVE_STATE_DONE
	moveBlocked = tarnv1.MoveState_MOVE_STATE_BLOCKED
)

// relocation is one request of Evacuate or FailBack.
type relocation struct {
	*replicas
	scope
	view  *raftfsm.View
	who   gate.Caller
	judge reconcile.Judge
	// away is true for Evacuate.
	away bool
}

// Evacuate implements tarnv1connect.HostServiceHandler.
func (s *hosts) Evacuate(ctx context.Context, req *tarnv1.MoveSharesRequest) (*tarnv1.MoveSharesResponse, error) {
	return s.relocate(ctx, req, true)
}

// FailBack implements tarnv1connect.HostServiceHandler.
func (s *hosts) FailBack(ctx context.Context, req *tarnv1.MoveSharesRequest) (*tarnv1.MoveSharesResponse, error) {
	return s.relocate(ctx, req, false)
}

func (s *hosts) relocate(ctx context.Context, req *tarnv1.MoveSharesRequest, away bool) (*tarnv1.MoveSharesResponse, error) {
	v, err := s.read(ctx, tarnv1.Consistency_CONSISTENCY_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	r := &relocation{replicas: &replicas{s.core}, view: v, who: gate.From(ctx), judge: s.newJudge(v), away: away}
	if r.scope, err = scopeOf(v, req.GetHostId(), req.GetZone()); err != nil {
		return nil, err
	}
	if !away {
		r.judge = r.judge.Returning(r.hosts)
	}
	out := &tarnv1.MoveSharesResponse{}
	if out.Hosts, out.StillEvacuated, err = r.markHosts(ctx, req.GetDryRun()); err != nil {
		return nil, err
	}
	if req.GetDryRun() || len(req.GetMoves()) == 0 {
		for _, share := range r.shares(v) {
			if m := r.plan(share); m != nil {
				out.Moves = append(out.Moves, m)
			}
		}
	}
	if req.GetDryRun() {
		return out, nil
	}
	served := r.serving(v, r.who)
	for _, move := range req.GetMoves() {
		out.Moves = append(out.Moves, r.stateOf(move, served))
	}
	return out, r.advance(ctx, out.GetMoves())
}

// markHosts sets or clears Host.evacuated. It returns the names of the hosts that change, and of those whose mark the
// leader will clear later.
func (r *relocation) markHosts(ctx context.Context, dryRun bool) (names, kept []string, err error) {
	for _, h := range r.hosts {
		verb := &raftv1.SetHostEvacuated{Id: h.GetId(), Evacuated: r.away}
		if !r.away && h.GetEvacuated() && !r.judge.MayEndEvacuation(h) {
			kept, verb.Evacuated, verb.Ends = append(kept, h.GetName()), true, true
		}
		if verb.GetEvacuated() == h.GetEvacuated() && verb.GetEnds() == h.GetEvacuationEnds() {
			continue
		}
		if !verb.GetEnds() {
			names = append(names, h.GetName())
		}
		if dryRun {
			continue
		}
		if _, err := r.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_SetHostEvacuated{SetHostEvacuated: verb}}); err != nil {
			return nil, nil, err
		}
		r.placer.forget()
	}
	return names, kept, nil
}

// isLeaving reports whether a promotion is moving a share from an evacuated host of the scope.
func (r *relocation) isLeaving(share *tarnv1.Share) bool {
	owner, _ := r.view.Replica(share.GetFencing().GetOwnerReplicaId())
	host, _ := r.view.Host(owner.GetHostId())
	_, target := promotion.Running(share.GetFencing())
	return target != "" && host.GetEvacuated() && r.has(owner)
}

// plan returns the move of a share, or nil if it needs none. The source of a backup serves no clients, and stays.
func (r *relocation) plan(share *tarnv1.Share) *tarnv1.PlannedMove {
	owner, _ := r.view.Replica(share.GetFencing().GetOwnerReplicaId())
	switch home := r.home(r.view, share); {
	case !r.away && home != nil:
		return r.planPromotion(share, owner, []*tarnv1.Replica{home})
	case !r.away && r.isLeaving(share):
		m := reconcile.DescribeMove(r.view, share, owner, nil)
		m.State, m.Detail = moveBlocked, "the evacuation is still moving it away: wait, or `tarn replica cancel-promotion "+share.GetId()+"`"
		return m
	case !r.away || raftfsm.IsBackup(share):
		return nil
	case raftfsm.Mirrored(share):
		return r.planWritable(share)
	case !r.has(owner):
		return nil
	}
	return r.planPromotion(share, owner, r.refuges(share))
}

// refuges returns the replicas to which an evacuation may move a share, the best first.
func (r *relocation) refuges(share *tarnv1.Share) []*tarnv1.Replica {
	all := slices.DeleteFunc(r.view.ReplicasOfShare(share.GetId()), func(rep *tarnv1.Replica) bool {
		return r.has(rep) || raftfsm.MayBeAway(rep) || raftfsm.IsGoing(rep)
	})
	r.judge.Rank(share, all)
	return all
}

// planPromotion returns the move to the first of targets that can take over, or to one that is being promoted or is queued.
func (r *relocation) planPromotion(share *tarnv1.Share, owner *tarnv1.Replica, targets []*tarnv1.Replica) *tarnv1.PlannedMove {
	op, running := promotion.Running(share.GetFencing())
	if i := slices.IndexFunc(targets, func(t *tarnv1.Replica) bool { return t.GetId() == running || queuedOp(share, t) != "" }); i >= 0 {
		targets = targets[i : i+1]
	}
	m := reconcile.DescribeMove(r.view, share, owner, nil)
	m.State, m.Detail = moveBlocked, fmt.Sprintf("it has no copy elsewhere; `tarn replica create %s --wait` makes one", share.GetId())
	for i, target := range targets {
		next := reconcile.DescribeMove(r.view, share, owner, target)
		if target.GetId() == running {
			next.Move.Id, next.State = op, moveRunning
			return next
		}
		next.Move.Id = cmp.Or(queuedOp(share, target), newID())
		if r.judgeMove(share, target, next); next.GetState() == moveQueued {
			return next
		}
		if i == 0 {
			m = next
		}
	}
	return m
}

// queuedOp returns the id of the promotion that the leader is to begin for a replica, or "".
func queuedOp(share *tarnv1.Share, target *tarnv1.Replica) string {
	if q := target.GetQueuedPromotion(); q.GetFailure() == "" && q.GetEpoch() == share.GetFencing().GetEpoch() {
		return q.GetOpId()
	}
	return ""
}

// judgeMove blocks a queued move that cannot begin, or notes the condition that it waits for.
func (r *relocation) judgeMove(share *tarnv1.Share, target *tarnv1.Replica, m *tarnv1.PlannedMove) {
	why, waits := r.judge.Move(share, target)
	if why == "" {
		why = r.promotionObstacle(r.view, r.who, share, target, &tarnv1.PromoteReplicaRequest{})
	}
	if m.Detail = why; why != "" && !waits {
		m.State = moveBlocked
	}
}

// planWritable returns a blocked move for a writable share that would stop with the hosts of the scope.
func (r *relocation) planWritable(share *tarnv1.Share) *tarnv1.PlannedMove {
	var inside *tarnv1.Replica
	outside := 0
	for _, id := range raftfsm.InSlots(share, raftfsm.SlotComplete) {
		rep, _ := r.view.Replica(id)
		if h, _ := r.view.Host(rep.GetHostId()); r.has(rep) {
			inside = rep
		} else if h.GetState() == tarnv1.HostState_HOST_STATE_UP && !h.GetEvacuated() {
			outside++
		}
	}
	if inside == nil || outside > 1 {
		return nil
	}
	m := reconcile.DescribeMove(r.view, share, inside, nil)
	m.State, m.Detail = moveBlocked, "it is writable, and needs two replicas on hosts that stay in service; `tarn host drain` moves a replica"
	return m
}

// advance begins a few new moves at once. It leaves many, and those that have to wait, to the leader.
func (r *relocation) advance(ctx context.Context, moves []*tarnv1.PlannedMove) error {
	running, later := map[string]int{}, &raftv1.QueuePromotions{Promotions: map[string]*tarnv1.QueuedPromotion{}}
	for _, m := range moves {
		if m.GetState() == moveRunning {
			running[m.GetFrom()]++
		}
	}
	few := len(moves) <= reconcile.PreparesAtOnce
	var all errgroup.Group
	all.SetLimit(workflow.PromotionsAtOnce)
	for _, m := range moves {
		share, _ := r.view.Share(m.GetMove().GetShareId())
		switch target, op := r.targetOf(m.GetMove()), m.GetMove().GetId(); {
		case m.GetState() != moveQueued || queuedOp(share, target) == op:
		case m.GetDetail() == "" && running[m.GetFrom()] < reconcile.PreparesAtOnce && few:
			running[m.GetFrom()]++
			all.Go(func() error { return r.begin(ctx, m) })
		default:
			later.Promotions[target.GetId()] = &tarnv1.QueuedPromotion{OpId: op, Epoch: share.GetFencing().GetEpoch(), Since: timestamppb.Now(), Evacuation: r.away}
		}
	}
	if len(later.GetPromotions()) > 0 {
		all.Go(func() error {
			_, err := r.propose(ctx, &raftv1.Command{Verb: &raftv1.Command_QueuePromotions{QueuePromotions: later}})
			return err
		})
	}
	return all.Wait()
}

func (r *relocation) targetOf(move *tarnv1.Move) *tarnv1.Replica {
	share, _ := r.view.Share(move.GetShareId())
	return r.view.Beside(share, &tarnv1.Replica{HostId: move.GetToHostId(), Pool: move.GetToPool()})
}

// begin starts a promotion with the caller's rights.
func (r *relocation) begin(ctx context.Context, m *tarnv1.PlannedMove) (err error) {
	m.State = moveRunning
	_, err = r.asCaller.Replicas.PromoteReplica(ctx, &tarnv1.PromoteReplicaRequest{Id: r.targetOf(m.GetMove()).GetId(), OpId: m.GetMove().GetId()})
	if m.Detail, err = workflow.Refusal(err); m.GetDetail() != "" {
		m.State = moveBlocked
	}
	return err
}

// stateOf compares a move of the plan with the share. It is done when the share is served at its target.
func (r *relocation) stateOf(move *tarnv1.Move, served func(*tarnv1.Share) *tarnv1.Serving) *tarnv1.PlannedMove {
	share, exists := r.view.Share(move.GetShareId())
	from, _ := r.view.Replica(move.GetFromReplicaId())
	to, f := r.targetOf(move), share.GetFencing()
	m := reconcile.DescribeMove(r.view, share, from, to)
	op, _ := promotion.Running(f)
	begun := slices.ContainsFunc(share.GetPromotions(), func(p *tarnv1.Promotion) bool { return p.GetOpId() == move.GetId() })
	switch m.Move = move; {
	case !exists || r.view.Leaves(share):
		m.State = moveDone
	case op == move.GetId():
		m.State, m.Detail = moveRunning, "waits for "+r.waitingFor(r.view, r.who, share, time.Now()).Text
	case to != nil && f.GetOwnerReplicaId() == to.GetId():
		switch s := served(share); {
		case s.GetState() == tarnv1.ServingState_SERVING_STATE_SERVED || share.GetIsSoftDeleted():
			m.State = moveDone
		case s.GetState() == tarnv1.ServingState_SERVING_STATE_NOT_SERVED && s.GetCause() != tarnv1.ServingCause_SERVING_CAUSE_NOT_MOUNTED &&
			s.GetCause() != tarnv1.ServingCause_SERVING_CAUSE_NOT_EXPORTED: // without an error, the host is only slow
			m.State, m.Detail = moveBlocked, "it has moved, and is not served: "+s.GetReason()
		default:
			m.State, m.Detail = moveRunning, s.GetReason()
		}
	case begun:
		m.State, m.Detail = moveBlocked, r.whyCancelled(share, to)
	case to == nil || f.GetOwnerReplicaId() != from.GetId():
		m.State, m.Detail = moveBlocked, "its replicas have changed since the plan was made"
	case queuedOp(share, to) == move.GetId():
		m.Detail, _ = r.judge.Move(share, to)
	case to.GetQueuedPromotion().GetOpId() == move.GetId():
		m.State, m.Detail = moveBlocked, cmp.Or(to.GetQueuedPromotion().GetFailure(), "another promotion came first")
	default:
		r.judgeMove(share, to, m)
	}
	return m
}

// whyCancelled returns the newest user message about the target of a promotion that has ended without a change.
func (r *relocation) whyCancelled(share *tarnv1.Share, target *tarnv1.Replica) string {
	began := share.GetPromotions()[len(share.GetPromotions())-1].GetSteps()
	text, newest := "its promotion was cancelled", time.Time{}
	if len(began) > 0 {
		newest = began[0].GetStartedAt().AsTime()
	}
	for m := range r.view.MessagesOfProject(share.GetProjectId()) {
		if at := m.GetCreatedAt().AsTime(); m.GetResourceId() == target.GetId() && !at.Before(newest) {
			text, newest = m.GetUserMessage(), at
		}
	}
	return text
}
