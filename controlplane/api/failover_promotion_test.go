package api_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestWhoMayFailOver(t *testing.T) {
	t.Parallel()
	const silence = 10 * time.Minute
	for name, c := range map[string]struct {
		policy      string
		behind      time.Duration // at the last contact
		lacked      string        // the barrier
		operator    bool
		refusal     string
		needsSecond bool
	}{
		"a member, to a copy that was in sync": {},
		"a member, to one that was behind":     {behind: time.Hour, refusal: "been in_sync"},
		"an operator, to one that was behind":  {behind: time.Hour, operator: true},
		"a member, to one that is too open":    {lacked: "/tank/ann", refusal: "let an operator"},
		"an operator, to one that is too open": {lacked: "/tank/ann", operator: true, refusal: "local accounts"},
		"the policy takes it away":             {policy: `"share_replica:fail_over": "!"`, operator: true, refusal: "share_replica:fail_over"},
		"the policy forbids force":             {policy: `"share_replica:promote_forced": "!"`, behind: time.Hour, operator: true, refusal: "been in_sync"},
		"the policy asks for a reason":         {policy: `"share_replica:promote_forced": {reason: required}`, refusal: "Tarn-Reason"},
		"the policy asks for two people":       {policy: `"share_replica:promote_forced": {second: required}`, operator: true, needsSecond: true},
		"a member is none of the two":          {policy: `"share_replica:promote_forced": {second: required}`, refusal: "two people"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			share, target := s.AddPromotableShare(s.Operator())
			s.SetPolicy(c.policy)
			owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
			s.Soft.Lead(time.Now().Add(-time.Hour))
			s.Leases.Lead(time.Now().Add(-time.Hour))
			s.report(owner, silence)
			s.Soft.Report(&tarnv1.ReportRequest{HostId: target.GetHostId(), SessionId: "first", Sequence: 1, Full: true, Replicas: []*tarnv1.ReplicaReport{{
				ReplicaId: target.GetId(), ShareId: share.GetId(), Ready: true, HeadGuid: 7, ObservedEpoch: 1, Lag: durationpb.New(silence + c.behind),
				LackedBarrier: c.lacked,
			}}}, time.Now())
			who := s.Member("default")
			if c.operator {
				who = s.Operator()
			}
			_, err := who.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId(), FailOver: true})
			begun := s.Fencing(share).GetPreparing()
			switch {
			case c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal) || begun != nil):
				t.Errorf("%v, and %v", err, begun)
			case c.refusal == "" && (begun.GetConsent() == nil || (begun.GetSecond() != nil) != c.needsSecond):
				t.Errorf("%v, and %v", err, begun)
			}
		})
	}
}

func TestErrorNeedsForceAndExtensionNeedsRoom(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, target := s.AddPromotableShare(op)
	unlimited := &tarnv1.QuotaLimits{ProjectId: "default", Limits: map[string]int64{"gigabytes": -1, "replica_gigabytes": -1}}
	if _, err := op.Quotas.UpdateQuota(t.Context(), unlimited); err != nil {
		t.Fatal(err)
	}
	_, err := op.Shares.ExtendShare(t.Context(), &tarnv1.ResizeShareRequest{Id: share.GetId(), NewSizeGib: 900_000})
	if err == nil || !strings.Contains(err.Error(), "has room for") {
		t.Errorf("an extension beyond the pool: %v", err)
	}
	if _, err := op.Replicas.ResetReplicaStatus(t.Context(), &tarnv1.ResetStatusRequest{Id: target.GetId(), Status: tarnv1.Status_STATUS_ERROR}); err != nil {
		t.Fatal(err)
	}
	_, err = op.Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId()})
	if err == nil || !strings.Contains(err.Error(), "is in error") {
		t.Errorf("a promotion of a replica in error: %v", err)
	}
}
