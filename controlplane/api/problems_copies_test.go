package api_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// textOf returns the text of the first problem of a kind, or "".
func (s *server) textOf(kind tarnv1.ProblemKind) string {
	all := append(s.problems(), nil)
	return all[slices.IndexFunc(all, func(p *tarnv1.Problem) bool { return p == nil || p.GetKind() == kind })].GetText()
}

// pair returns the replicas of the share home on the hosts s1 and s2, and their agents.
func (s *server) pair() (replicas []*tarnv1.Replica, agents map[string]tarnv1connect.AgentServiceClient) {
	op, agents := s.Operator(), map[string]tarnv1connect.AgentServiceClient{}
	for _, name := range []string{"s1", "s2"} {
		id, agent := s.storage(name, "az-"+name)
		agents[id] = agent
	}
	share := s.AddShare(op, s.AddShareType(op, "gold"), "home")
	if _, err := op.Replicas.CreateReplica(s.T.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()}); err != nil {
		s.T.Fatal(err)
	}
	s.MakeAvailable(share.GetId())
	if replicas = s.FSM.View().ReplicasOfShare(share.GetId()); replicas[1].GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
		slices.Reverse(replicas)
	}
	return replicas, agents
}

func (s *server) tell(agent tarnv1connect.AgentServiceClient, req *tarnv1.ReportRequest) *tarnv1.ReportResponse {
	s.T.Helper()
	req.SessionId, req.Sequence, req.Full = "first", uint64(time.Now().UnixNano()), true
	answer, err := agent.Report(s.T.Context(), req)
	if err != nil {
		s.T.Fatal(err)
	}
	return answer
}

func TestCopyFarBehindIsCritical(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	replicas, agents := s.pair()
	r := replicas[1]
	name := "home/" + strings.Split(r.GetHost(), "@")[0]
	for lag, critical := range map[time.Duration]bool{4 * time.Minute: false, 6 * time.Minute: true} {
		s.tell(agents[r.GetHostId()], &tarnv1.ReportRequest{HostId: r.GetHostId(), Replicas: []*tarnv1.ReplicaReport{{
			ReplicaId: r.GetId(), ShareId: r.GetShareId(), Ready: true, ObservedEpoch: 1, ObservedRole: tarnv1.Role_ROLE_SECONDARY, Lag: durationpb.New(lag),
		}}})
		if text := s.textOf(tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED); strings.Contains(text, "`tarn replica show "+name+"`") != critical {
			t.Errorf("with a lag of %s: %q", lag, text)
		}
	}
	s.AddShare(s.Operator(), s.AddShareType(s.Operator(), "silver"), "home")
	if text := s.textOf(tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED); !strings.Contains(text, "`tarn replica show "+r.GetId()+"`") {
		t.Errorf("with two shares of one name: %q", text)
	}
}

func TestLagOfALocalCopyIsAFigureOfItsOwn(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	replicas, _ := s.pair()
	owner := replicas[0]
	h, _ := s.FSM.View().Host(owner.GetHostId())
	h, usb := proto.CloneOf(h), proto.CloneOf(h.GetPools()[0])
	usb.Name, h.Pools = "usb", append(h.Pools, usb)
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
	local := &tarnv1.Replica{Id: "usb", ShareId: owner.GetShareId(), HostId: h.GetId(), Pool: "usb", Offsite: &tarnv1.Offsite{Local: true}}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_CreateReplica{CreateReplica: &raftv1.CreateReplica{Replica: local}}})
	s.Soft.Report(&tarnv1.ReportRequest{HostId: h.GetId(), SessionId: "next", Sequence: 1, Replicas: []*tarnv1.ReplicaReport{{
		ReplicaId: "usb", ShareId: owner.GetShareId(), ObservedEpoch: 1, ObservedRole: tarnv1.Role_ROLE_SECONDARY, Lag: durationpb.New(time.Hour),
	}}}, time.Now())
	status, err := s.Operator().Operator.GetStatus(t.Context(), &tarnv1.GetStatusRequest{})
	if err != nil || status.GetWorstOffsiteLag().AsDuration() < time.Hour || status.GetWorstLagReplicaId() == "usb" {
		t.Errorf("the status is %v, %v", status, err)
	}
}

func TestADayWithoutACopyIsCritical(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, begun := s.Operator(), time.Now()
	s.AddHost("s1", "az1")
	s.AddHost("s2", "az2")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "home")
	expect := func(t *testing.T, after time.Duration, critical bool, first *tarnv1.ReplicaReport) {
		time.Sleep(time.Until(begun.Add(after)))
		if r, ok := s.FSM.View().Replica(first.GetReplicaId()); ok {
			s.Soft.Lead(time.Now())
			s.Soft.Report(&tarnv1.ReportRequest{HostId: r.GetHostId(), Sequence: 1, Full: true, Replicas: []*tarnv1.ReplicaReport{first}}, time.Now())
		}
		all := api.AllProblems(s.Config, s.FSM.View())
		if slices.ContainsFunc(all, func(p *tarnv1.Problem) bool { return p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED }) != critical {
			t.Errorf("after %s, with %v: %v", after, first, all)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		expect(t, 23*time.Hour, false, nil)
		expect(t, 25*time.Hour, true, nil)
	})
	r, err := op.Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		expect(t, 26*time.Hour, false, &tarnv1.ReplicaReport{ReplicaId: r.GetId(), Transfer: &tarnv1.TransferProgress{}})
		expect(t, 27*time.Hour, true, &tarnv1.ReplicaReport{ReplicaId: r.GetId(), Error: &tarnv1.ReplicaError{Message: "no space"}})
	})
}

func TestHostsLearnOfClocksThatDiffer(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	replicas, agents := s.pair()
	tell := func(r *tarnv1.Replica, off time.Duration) *tarnv1.ReportResponse {
		return s.tell(agents[r.GetHostId()], &tarnv1.ReportRequest{HostId: r.GetHostId(), SentAt: timestamppb.New(time.Now().Add(off))})
	}
	if first := tell(replicas[0], -20*time.Hour); first.PeerClockDiffers != nil || first.GetSentAt() == nil {
		t.Errorf("before the other host has reported: %v", first)
	}
	tell(replicas[1], 20*time.Hour)
	for !tell(replicas[0], -20*time.Hour).GetPeerClockDiffers() { // the comparison is cached for a moment
		if answer := tell(replicas[1], 20*time.Hour); answer.PeerClockDiffers != nil && !answer.GetPeerClockDiffers() {
			t.Fatal("clocks that are 40 hours apart agree")
		}
	}
	if text := s.textOf(tarnv1.ProblemKind_PROBLEM_KIND_CLOCKS_DIFFER); !strings.Contains(text, "removes no snapshots by age") {
		t.Error(text)
	}
}

func TestNoTextCostsAHostItsReport(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	replicas, agents := s.pair()
	r, odd := replicas[0], "two\nlines\x1b"+strings.Repeat("ä", 5000)
	s.tell(agents[r.GetHostId()], &tarnv1.ReportRequest{
		HostId: r.GetHostId(), FenceTrouble: odd,
		Pools:    []*tarnv1.PoolReport{{Name: r.GetPool(), Shortages: []*tarnv1.SpaceShortage{{Dataset: "tank/ann", SnapshotBytes: 2048}}}},
		Replicas: []*tarnv1.ReplicaReport{{ReplicaId: r.GetId(), Mountpoint: odd, InUse: &tarnv1.InUse{By: []string{odd}}, MovedTo: &tarnv1.Place{Path: odd}}},
	})
	if text := s.textOf(tarnv1.ProblemKind_PROBLEM_KIND_FENCE_DEGRADED); !strings.Contains(text, "two lines ää") {
		t.Error(text)
	}
	if text := s.textOf(tarnv1.ProblemKind_PROBLEM_KIND_SPACE_SHORT); !strings.Contains(text, "the quota of tank/ann") {
		t.Error(text)
	}
}

func TestLeavePlansAndEndsShares(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	replicas, agents := s.pair()
	leave := func(r *tarnv1.Replica, dryRun bool) *tarnv1.LeaveResponse {
		plan, err := agents[r.GetHostId()].Leave(t.Context(), &tarnv1.LeaveRequest{HostId: r.GetHostId(), DryRun: dryRun, ShareIds: []string{r.GetShareId()}})
		if err != nil {
			t.Fatal(err)
		}
		return plan
	}
	if _, err := agents[replicas[1].GetHostId()].Leave(t.Context(), &tarnv1.LeaveRequest{HostId: replicas[0].GetHostId()}); err == nil {
		t.Error("a host can end the shares of another")
	}
	if plan := leave(replicas[1], false); len(plan.GetShares()) > 0 || len(plan.GetContinuedShareIds()) != 1 {
		t.Errorf("the copy's host is told %v", plan)
	}
	for _, dryRun := range []bool{true, false} {
		plan := leave(replicas[0], dryRun)
		if _, left := s.FSM.View().Share(replicas[0].GetShareId()); left != dryRun || len(plan.GetContinuedShareIds()) > 0 || plan.GetShares()[0].GetCopyReplicaId() != replicas[1].GetId() {
			t.Errorf("dry run %t: the share is left: %t; %v", dryRun, left, plan)
		}
	}
}
