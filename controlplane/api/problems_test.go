package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func (s *server) problems() []*tarnv1.Problem {
	s.T.Helper()
	status, err := s.Operator().Operator.GetStatus(s.T.Context(), &tarnv1.GetStatusRequest{})
	if err != nil {
		s.T.Fatal(err)
	}
	for i, p := range status.GetProblemDetails() {
		if p.GetText() != status.GetProblems()[i] || p.GetSeverity() == 0 || p.GetRunbook() == "" || p.GetResource().GetKind() == 0 || p.GetCommand() == "" {
			s.T.Errorf("%q has the details %v", status.GetProblems()[i], p)
		}
	}
	return status.GetProblemDetails()
}

func TestEveryErrorOfAReplicaIsAProblem(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, _ := s.AddPromotableShare(s.Operator())
	s.Soft.Lead(time.Now().Add(-time.Hour))
	replicas := s.FSM.View().ReplicasOfShare(share.GetId())
	for number, name := range tarnv1.ReplicaErrorCode_name {
		for _, r := range replicas {
			for _, retrying := range []bool{false, true} {
				for _, other := range replicas {
					s.report(other, 0)
				}
				now := time.Now()
				s.Soft.Report(&tarnv1.ReportRequest{HostId: r.GetHostId(), SessionId: "first", Sequence: uint64(now.UnixNano()), Full: true, Replicas: []*tarnv1.ReplicaReport{{
					ReplicaId: r.GetId(), ShareId: r.GetShareId(), Ready: true, ObservedEpoch: 1,
					Error: &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode(number), Message: "told " + name, Retrying: retrying},
				}}}, now)
				if all := s.problems(); !slices.ContainsFunc(all, func(p *tarnv1.Problem) bool { return strings.Contains(p.GetText(), "told "+name) }) {
					t.Errorf("%s of the %s replica is not among %v", name, r.GetReplicaState(), all)
				}
			}
		}
	}
}

func TestCommandsOfProblemsHaveNoNames(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.AddHost("one", "az1")
	s.AddHost("two", "az2")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "w $(touch x) `y`")
	all := s.problems()
	if !slices.ContainsFunc(all, func(p *tarnv1.Problem) bool {
		return p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY && p.GetResource().GetId() == share.GetId() && strings.Contains(p.GetCommand(), share.GetId())
	}) {
		t.Errorf("the share without a copy is not among %v", all)
	}
	for _, p := range all {
		if strings.Contains(p.GetCommand(), "touch") || strings.Contains(p.GetText(), "`y`") {
			t.Errorf("a member's text is in a command: %v", p)
		}
	}
}

func TestHiddenFilesAreAProblem(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, r := s.AddPromotableShare(s.Operator())
	const found = `The mount of tank/t/a hides "/tank/t/a/log" in tank/t.`
	s.Soft.Report(&tarnv1.ReportRequest{
		HostId: r.GetHostId(), SessionId: "next", Sequence: 1,
		Replicas: []*tarnv1.ReplicaReport{{ReplicaId: r.GetId(), Tree: &tarnv1.TreeSurvey{HiddenFiles: found}}},
	}, time.Now().Add(aLongTest))
	if !slices.ContainsFunc(s.problems(), func(p *tarnv1.Problem) bool {
		return p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_FILES_HIDDEN && strings.Contains(p.GetText(), found)
	}) {
		t.Errorf("the file is not named among %v", s.problems())
	}
}

func TestUnencryptedCopyIsAProblemUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, r := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	report := func(of *tarnv1.Replica, e tarnv1.ReplicaEncryption) {
		s.Soft.Report(&tarnv1.ReportRequest{
			HostId: of.GetHostId(), SessionId: e.String(), Sequence: 1, Replicas: []*tarnv1.ReplicaReport{{ReplicaId: of.GetId(), Encryption: e}},
		}, time.Now().Add(aLongTest))
	}
	expect := func(want bool) {
		t.Helper()
		unencrypted := func(p *tarnv1.Problem) bool { return p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_COPY_UNENCRYPTED }
		if all := s.problems(); slices.ContainsFunc(all, unencrypted) != want {
			t.Errorf("want the problem: %v, got %v", want, all)
		}
	}
	report(r, tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF)
	expect(false)
	report(owner, tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED)
	expect(true)
	accept := &tarnv1.SetMetadataRequest{Id: r.GetId(), Metadata: map[string]string{"unencrypted": "accepted"}}
	if _, err := s.Operator().Replicas.SetReplicaMetadata(t.Context(), accept); err != nil {
		t.Fatal(err)
	}
	expect(false)
}

func TestFailedFenceAndOutvotedFilesAreProblems(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, r := s.AddPromotableShare(s.Operator())
	s.Soft.Report(&tarnv1.ReportRequest{
		HostId: r.GetHostId(), SessionId: "next", Sequence: 1, FenceFailure: &tarnv1.FenceFailure{Dataset: "tank/x", Error: "busy", Lasts: true},
		Replicas: []*tarnv1.ReplicaReport{{ReplicaId: r.GetId(), Mountpoint: "/m", Mirror: &tarnv1.MirrorReport{OutvotedFiles: new(int32(2))}}},
	}, time.Now().Add(aLongTest))
	for kind, want := range map[tarnv1.ProblemKind]string{
		tarnv1.ProblemKind_PROBLEM_KIND_FENCE_FAILED:   "could not stop tank/x at the end of its lease: busy. It may still take writes",
		tarnv1.ProblemKind_PROBLEM_KIND_FILES_OUTVOTED: "/m/outvoted",
	} {
		if !slices.ContainsFunc(s.problems(), func(p *tarnv1.Problem) bool { return p.GetKind() == kind && strings.Contains(p.GetText(), want) }) {
			t.Errorf("no %v among %v", kind, s.problems())
		}
	}
}
