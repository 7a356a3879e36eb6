package api_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestForcedPromotionHasAReason, in the request or in the header, which is kept with the
// promotion and in the audit log.
func TestForcedPromotionHasAReason(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	_, err := op.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: r.GetId(), Force: true})
	wantCode(t, err, connect.CodeInvalidArgument)
	if v := client.Violations(err); len(v) != 1 || v[0].GetField() != "consent.reason" {
		t.Errorf("violations %v", v)
	}
	if f := s.Fencing(share); f.GetTargetReplicaId() != "" {
		t.Errorf("it began without a reason: %v", f)
	}
	why, err := client.New(client.Config{Addresses: []string{s.Addr}, TLS: s.TLS(apitest.OperatorSubject()), Reason: "the rack is dark"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(why.Close)
	if _, err := why.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: r.GetId(), Force: true}); err != nil {
		t.Fatal(err)
	}
	if got := s.Fencing(share).GetPreparing().GetConsent().GetReason(); got != "the rack is dark" {
		t.Errorf("kept with the promotion: %q", got)
	}
	if head := s.FSM.View().AuditHead(); head.GetReason() != "the rack is dark" || head.GetAction() != "promote_replica" {
		t.Errorf("in the audit log: %v", head)
	}
}

// TestPromotionIsAnsweredAlike when it is repeated by its number, also when it has ended
// meanwhile; another number is none of the promotion that made the replica active.
func TestPromotionIsAnsweredAlike(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	req := func(id string) *tarnv1.PromoteReplicaRequest {
		return &tarnv1.PromoteReplicaRequest{Id: r.GetId(), AtOnce: true, OpId: id}
	}
	const number = "7f2c8a4e-0f0c-4f5e-9d3a-000000000008"
	if first, err := op.Replicas.PromoteReplica(t.Context(), req(number)); err != nil || !first.GetStarted() || first.GetOpId() != number {
		t.Fatal(first, err)
	}
	for _, cmd := range []*raftv1.Command{
		{Verb: &raftv1.Command_CommitDemotion{CommitDemotion: &raftv1.CommitDemotion{ShareId: share.GetId(), OpId: number, Epoch: 1, FinalGuid: 7}}},
		{Verb: &raftv1.Command_Activate{Activate: &raftv1.Activate{ShareId: share.GetId(), OpId: number, Epoch: 1, HeadGuid: 7}}},
	} {
		if res, err := s.Log.Propose(t.Context(), cmd); err != nil || res.Err != nil {
			t.Fatal(res, err)
		}
	}
	for id, want := range map[string]string{number: number, "7f2c8a4e-0f0c-4f5e-9d3a-000000000009": ""} {
		again, err := op.Replicas.PromoteReplica(t.Context(), req(id))
		if err != nil || again.GetOpId() != want || again.GetStarted() != (want != "") || again.GetReplica().GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			t.Errorf("%s: %v, %v", id, again, err)
		}
	}
}

// TestTimeOfAPlannedPromotionIsKept in the state, where a later leader finds it.
func TestTimeOfAPlannedPromotionIsKept(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	req := &tarnv1.PromoteReplicaRequest{Id: r.GetId(), QuiesceWaitTime: durationpb.New(90 * time.Second)}
	if _, err := op.Replicas.PromoteReplica(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	p := s.Fencing(share).GetPreparing()
	if got := p.GetUntil().AsTime().Sub(p.GetSince().AsTime()); got != 90*time.Second {
		t.Errorf("it ends after %s", got)
	}
	shown, err := op.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()})
	if want := "ends by itself at " + p.GetUntil().AsTime().Format(time.RFC3339); err != nil || !strings.Contains(shown.GetFencing().GetRight().GetWaitingFor(), want) {
		t.Errorf("shown: %v, %v; want %q", shown.GetFencing().GetRight(), err, want)
	}
}

// TestForcedPromotionByTwo: the policy wants a second person, and one is not two.
func TestForcedPromotionByTwo(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	s.SetPolicy("\"share_replica:promote_forced\": {allow: \"role:operator\", second: required}\n")
	req := &tarnv1.PromoteReplicaRequest{Id: r.GetId(), Force: true, OpId: "7f2c8a4e-0f0c-4f5e-9d3a-000000000007", Consent: &tarnv1.Consent{Reason: "the rack is dark"}}
	for _, who := range []*client.Client{op, op} {
		if _, err := who.Replicas.PromoteReplica(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		if second := s.Fencing(share).GetPreparing().GetSecond(); second.GetAskedBy() == "" || second.GetGivenBy() != "" {
			t.Fatalf("one person asks: %v", second)
		}
	}
	shown, err := op.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()})
	if want := "a second person to agree, who types: tarn promote " + r.GetId() + " --force --op-id " + req.GetOpId() + " --reason"; err != nil ||
		shown.GetFencing().GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_ACTIVE || !strings.Contains(shown.GetFencing().GetRight().GetWaitingFor(), want) {
		t.Errorf("it waits for %q, %v", shown.GetFencing().GetRight().GetWaitingFor(), err)
	}
	// Whoever asks for the same joins the promotion that waits.
	answer, err := s.Operator().Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: r.GetId(), Force: true, Consent: &tarnv1.Consent{Reason: "so it is"}})
	if err != nil || answer.GetOpId() != req.GetOpId() {
		t.Fatalf("%v, %v", answer, err)
	}
	second := s.Fencing(share).GetPreparing().GetSecond()
	if second.GetGivenBy() == "" || second.GetGivenBy() == second.GetAskedBy() {
		t.Errorf("two people ask: %v", second)
	}
	seen, err := s.Member("default").Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: share.GetId()})
	if got := seen.GetFencing().GetPreparing().GetSecond(); err != nil || got == nil || got.GetAskedBy() != "" || got.GetGivenBy() != "" {
		t.Errorf("people of the project see %v, %v", got, err)
	}
}

// TestPromotionAtOnceEnds: an owner that is to stop at once and cannot has the time that was asked for, by the
// state's own word. Without one, the leader counts a minute from the last progress.
func TestPromotionAtOnceEnds(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	for name, c := range map[string]struct {
		req  *tarnv1.PromoteReplicaRequest
		want time.Duration
	}{
		"no time given": {&tarnv1.PromoteReplicaRequest{AtOnce: true}, 0},
		"a time given":  {&tarnv1.PromoteReplicaRequest{AtOnce: true, QuiesceWaitTime: durationpb.New(5 * time.Minute)}, 5 * time.Minute},
	} {
		c.req.Id = r.GetId()
		if _, err := op.Replicas.PromoteReplica(t.Context(), c.req); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		f := s.Fencing(share)
		got := time.Duration(0)
		if f.GetQuiesceUntil() != nil {
			got = f.GetQuiesceUntil().AsTime().Sub(f.GetStartedAt().AsTime())
		}
		if f.GetPhase() != tarnv1.FencingPhase_FENCING_PHASE_FENCING || got != c.want {
			t.Errorf("%s: it ends after %s, want %s: %v", name, got, c.want, f)
		}
		if _, err := op.Replicas.CancelPromotion(t.Context(), &tarnv1.CancelPromotionRequest{ShareId: share.GetId()}); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

// TestCancelledPromotionsAreForgotten: whoever promotes and cancels all day leaves nothing
// in the leader's memory.
func TestCancelledPromotionsAreForgotten(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, r := s.AddPromotableShare(op)
	for range 3 {
		if _, err := op.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{
			Id: r.GetId(), AtOnce: true, QuiesceWaitTime: durationpb.New(time.Minute),
		}); err != nil {
			t.Fatal(err)
		}
		f, off := s.Fencing(share), time.Now().Add(24*time.Hour)
		elapsed := func() time.Duration {
			return s.Soft.Snapshot(time.Now(), nil).Elapsed(f.GetOpId(), f.GetStartedAt().AsTime(), off)
		}
		if elapsed() > time.Hour {
			t.Errorf("the leader goes by the wall clock, %s", elapsed())
		}
		if _, err := op.Replicas.CancelPromotion(t.Context(), &tarnv1.CancelPromotionRequest{ShareId: share.GetId()}); err != nil {
			t.Fatal(err)
		}
		if elapsed() < time.Hour {
			t.Errorf("it is remembered after its end")
		}
	}
}
