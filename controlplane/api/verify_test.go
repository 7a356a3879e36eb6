package api_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestVerifyNeedsACopyAndTwoHostsThatCompare(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	verify := func(r *tarnv1.Replica, want string) {
		t.Helper()
		_, err := s.Operator().Replicas.VerifyReplica(t.Context(), &tarnv1.VerifyReplicaRequest{Id: r.GetId()})
		if stored, _ := s.FSM.View().Replica(r.GetId()); !strings.Contains(fmt.Sprint(err), want) || (stored.GetVerifyOrderedAt() != nil) != (err == nil) {
			t.Errorf("%v, want %q; ordered at %v", err, want, stored.GetVerifyOrderedAt())
		}
	}
	verify(owner, "is active")
	host, _ := s.FSM.View().Host(owner.GetHostId())
	record := apitest.HostRecord(host.GetId(), host.GetName(), host.GetAvailabilityZone())
	register := func() {
		s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: record}}})
	}
	record.Release--
	register()
	verify(target, "upgrade it")
	record.Release++
	register()
	s.noteHost(&raftv1.HostTransition{Id: host.GetId(), State: tarnv1.HostState_HOST_STATE_DOWN})
	verify(target, "is down")
	s.noteHost(&raftv1.HostTransition{Id: host.GetId(), State: tarnv1.HostState_HOST_STATE_UP})
	verify(target, "<nil>")
	found, err := s.Operator().Replicas.GetVerification(t.Context(), &tarnv1.GetVerificationRequest{Id: target.GetId()})
	if err != nil || len(found.GetParts()) != 1 || !found.GetParts()[0].GetPending() {
		t.Errorf("%v, %v", found, err)
	}
}

func TestStoredDifferenceCountsWhileTheHostIsSilent(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, target := s.AddPromotableShare(s.Operator())
	found := &tarnv1.Comparison{Result: tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT, At: timestamppb.Now(), ObjectCount: 2}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{
		Replicas: []*raftv1.ReplicaTransition{{Id: target.GetId(), Comparison: found}},
	}}})
	if !s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED, "differs from the active replica in 2 files") {
		t.Error(s.problems())
	}
	_, err := s.Operator().Replicas.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId()})
	if !strings.Contains(fmt.Sprint(err), "tarn replica mend") {
		t.Errorf("the promotion: %v", err)
	}
}

func TestVerificationNamesDatasetsWithoutACopy(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	survey := &tarnv1.TreeSurvey{Found: []*tarnv1.TreeDataset{{Name: "new"}}, Obstacles: []string{"keys has files of its own"}}
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true, Tree: survey})
	found, err := s.Operator().Replicas.GetVerification(t.Context(), &tarnv1.GetVerificationRequest{Id: target.GetId()})
	var got []string
	for _, p := range found.GetParts() {
		got = append(got, p.GetName()+": "+p.GetBlocked())
	}
	if want := "docs: |docs/new: it has no copy there yet|docs: keys has files of its own"; err != nil || strings.Join(got, "|") != want {
		t.Errorf("got %q, %v", got, err)
	}
}
