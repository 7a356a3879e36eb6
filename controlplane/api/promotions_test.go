package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestPromotionIsRecorded(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, member := s.Operator(), s.Member("default")
	share, target := s.AddPromotableShare(op)
	owner := s.Fencing(share).GetOwnerReplicaId()
	promote := func() string {
		r, _ := s.FSM.View().Replica(owner)
		s.report(r, -aLongTest)
		answer, err := op.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId()})
		if err != nil {
			t.Fatal(err)
		}
		return answer.GetOpId()
	}
	for range 16 {
		s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_CancelPromotion{CancelPromotion: &raftv1.CancelPromotion{ShareId: share.GetId(), OpId: promote()}}})
	}
	ask := &tarnv1.GetPromotionRequest{OpId: promote()}
	if p, err := member.Replicas.GetPromotion(t.Context(), ask); p.GetOutcome() != tarnv1.PromotionOutcome_PROMOTION_OUTCOME_RUNNING || p.GetWaitingFor() == "" {
		t.Errorf("at first it is %v, %v", p, err)
	}
	stored, _ := s.FSM.View().Share(share.GetId())
	s.MustPropose(s.FSM.View().BeginPromotionCommand(stored, nil))
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_CommitDemotion{CommitDemotion: &raftv1.CommitDemotion{ShareId: share.GetId(), OpId: ask.OpId, Epoch: 1, FinalGuid: 9}}})
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Activate{Activate: &raftv1.Activate{ShareId: share.GetId(), OpId: ask.OpId, Epoch: 1, HeadGuid: 9}}})
	p, err := member.Replicas.GetPromotion(t.Context(), ask)
	var steps []string
	for _, step := range p.GetSteps() {
		steps = append(steps, strings.TrimPrefix(step.GetKind().String(), "PROMOTION_STEP_KIND_"))
	}
	if p.GetOutcome() != tarnv1.PromotionOutcome_PROMOTION_OUTCOME_COMPLETED || p.GetEpoch() != 2 || p.GetFromReplicaId() != owner || p.GetEndedAt() == nil ||
		p.GetProof() != tarnv1.FencingProof_FENCING_PROOF_DEMOTE_ACK || !slices.Equal(steps, []string{"CATCH_UP", "STOP_OWNER", "LAST_SNAPSHOT"}) {
		t.Errorf("in the end it is %v, %v", p, err)
	}
	_, err = s.Member("red").Replicas.GetPromotion(t.Context(), ask)
	wantCode(t, err, connect.CodeNotFound)
	list, err := member.Replicas.ListPromotions(t.Context(), &tarnv1.ListPromotionsRequest{ShareId: share.GetId()})
	if all := list.GetPromotions(); len(all) != 16 || all[0].GetOpId() != ask.OpId || all[1].GetOutcome() != tarnv1.PromotionOutcome_PROMOTION_OUTCOME_CANCELLED {
		t.Errorf("the list is %v, %v", all, err)
	}
	if got, err := member.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()}); err != nil || len(got.GetPromotions()) > 0 {
		t.Errorf("the share is %v, %v", got, err)
	}
}

func TestCheckOfAPromotionRefusesAsThePromotionDoes(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	_, owner, target := s.loseOwner(op)
	forced := func(head uint64) *tarnv1.PromoteReplicaRequest {
		return &tarnv1.PromoteReplicaRequest{Id: target.GetId(), Force: true, Consent: &tarnv1.Consent{Reason: "lost", HeadGuid: head}}
	}
	before := s.Log.Proposals()
	for _, req := range []*tarnv1.PromoteReplicaRequest{{Id: target.GetId()}, {Id: owner.GetId()}, forced(8)} {
		_, checked := op.Replicas.CheckPromotion(t.Context(), req)
		_, done := op.Replicas.PromoteReplica(t.Context(), req)
		if connect.CodeOf(checked) != connect.CodeOf(done) || (checked == nil) != (req.GetId() == owner.GetId()) {
			t.Errorf("%v: the check says %v, the promotion %v", req, checked, done)
		}
	}
	if _, err := op.Replicas.CheckPromotion(t.Context(), forced(7)); err != nil || s.Log.Proposals() != before {
		t.Errorf("a promotion that would begin: %v, after %d proposals", err, s.Log.Proposals()-before)
	}
	if _, err := s.Member("default").Replicas.CheckPromotion(t.Context(), forced(7)); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("a member's force: %v", err)
	}
}

func TestPreviewPromotion(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, member := s.Operator(), s.Member("default")
	_, owner, target := s.loseOwner(op)
	ask, before := &tarnv1.GetRequest{Id: target.GetId()}, s.Log.Proposals()
	p, err := op.Replicas.PreviewPromotion(t.Context(), ask)
	if !strings.Contains(p.GetObstacle(), "has not been heard of") || p.GetForcedObstacle() != "" || p.GetOwnerSilent().GetLoss() == nil || p.GetConsent().GetHeadGuid() != 7 {
		t.Errorf("without the owner: %v, %v", p, err)
	}
	if p, err := member.Replicas.PreviewPromotion(t.Context(), ask); p.GetOwnerSilent() == nil || p.GetOwnerSilent().GetHost() != "" {
		t.Errorf("a member reads %v, %v", p, err)
	}
	s.report(owner, -aLongTest)
	if p, err := op.Replicas.PreviewPromotion(t.Context(), ask); err != nil || p.GetObstacle() != "" || p.GetOwnerSilent() != nil || p.GetConsent() != nil {
		t.Errorf("with the owner: %v, %v", p, err)
	}
	if p, err := member.Replicas.PreviewPromotion(t.Context(), ask); !strings.Contains(p.GetObstacle(), "wait until it is in_sync") || s.Log.Proposals() != before {
		t.Errorf("a member reads %v, %v", p, err)
	}
}

func TestPreviewNamesAMissingFirstReport(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, target := s.AddPromotableShare(s.Operator())
	s.Soft.Lead(time.Now())
	s.Soft.Report(&tarnv1.ReportRequest{HostId: target.GetHostId(), SessionId: "first", Sequence: 9, RestUnchanged: true}, time.Now())
	preview, err := s.Operator().Replicas.PreviewPromotion(t.Context(), &tarnv1.GetRequest{Id: target.GetId()})
	if !strings.HasPrefix(preview.GetObstacle(), "the leader is new") {
		t.Errorf("%v, %v", preview, err)
	}
}
