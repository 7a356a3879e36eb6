package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/display"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

func (s *server) markDown(hostID string) {
	down := &raftv1.HostTransition{Id: hostID, State: tarnv1.HostState_HOST_STATE_DOWN, ExpectedState: tarnv1.HostState_HOST_STATE_UP}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Hosts: []*raftv1.HostTransition{down}}}})
}

func zoneNamed(t *testing.T, op *client.Client, name string) *tarnv1.Zone {
	t.Helper()
	all, err := op.Hosts.ListZones(t.Context(), &tarnv1.ListZonesRequest{})
	at := slices.IndexFunc(all.GetZones(), func(z *tarnv1.Zone) bool { return z.GetName() == name })
	if at < 0 {
		t.Fatal(all, err)
	}
	return all.GetZones()[at]
}

func TestEvacuationAndEarlyFailback(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, owner, target := s.loseOwner(op)
	s.report(owner, -aLongTest)
	s.MarkInSync(target.GetId())
	zone, before := owner.GetAvailabilityZone(), s.Log.Proposals()
	plan, err := op.Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{Zone: zone, DryRun: true})
	if err != nil || len(plan.GetMoves()) != 1 || plan.GetMoves()[0].GetState() != tarnv1.MoveState_MOVE_STATE_QUEUED || s.Log.Proposals() != before {
		t.Fatal(plan, err)
	}
	move := plan.GetMoves()[0].GetMove()
	for range 2 {
		state, err := op.Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{Zone: zone, Moves: []*tarnv1.Move{move}})
		if err != nil || state.GetMoves()[0].GetState() != tarnv1.MoveState_MOVE_STATE_RUNNING || s.Fencing(share).GetPreparing().GetOpId() != move.GetId() {
			t.Fatal(state, err)
		}
	}
	back, err := op.Hosts.FailBack(t.Context(), &tarnv1.MoveSharesRequest{Zone: zone, DryRun: true})
	if err != nil || len(back.GetMoves()) != 1 || !strings.Contains(back.GetMoves()[0].GetDetail(), "cancel-promotion") {
		t.Errorf("while the share leaves, the failback plans %v, %v", back, err)
	}
	if back, err = op.Hosts.FailBack(t.Context(), &tarnv1.MoveSharesRequest{Zone: zone}); err != nil || len(back.GetStillEvacuated()) != 1 || zoneNamed(t, op, zone).GetHostsEvacuated() != 1 {
		t.Error(back, err)
	}
}

func TestHostThatIsDownStaysEvacuated(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	id := s.AddHost("one", "az1")
	if _, err := op.Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{HostId: "one"}); err != nil {
		t.Fatal(err)
	}
	s.AddHost("two", "az2")
	if _, err := op.Hosts.ReplaceHost(t.Context(), &tarnv1.ReplaceHostRequest{Id: "two", By: "one"}); err == nil || !strings.Contains(err.Error(), "evacuated") {
		t.Errorf("as a replacement: %v", err)
	}
	s.markDown(id)
	if back, err := op.Hosts.FailBack(t.Context(), &tarnv1.MoveSharesRequest{HostId: "one"}); err != nil || !slices.Equal(back.GetStillEvacuated(), []string{"one"}) {
		t.Error(back, err)
	}
}

func TestMovesAreRefused(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "az1")
	for want, req := range map[string]*tarnv1.MoveSharesRequest{`"az1"?`: {Zone: "az11"}, `"one"?`: {HostId: "onne"}} {
		if _, err := s.Operator().Hosts.Evacuate(t.Context(), req); connect.CodeOf(err) != connect.CodeNotFound || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", req, err)
		}
	}
	_, err := s.Member("default").Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{Zone: "az1"})
	wantCode(t, err, connect.CodePermissionDenied)
}

func TestLostZoneIsOneProblem(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, owner, target := s.loseOwner(op)
	s.MarkInSync(target.GetId())
	zone := owner.GetAvailabilityZone()
	s.markDown(s.AddHost("three", zone))
	s.markDown(owner.GetHostId())
	s.Soft.Lead(time.Now().Add(-time.Hour))
	s.report(target, -aLongTest)
	all := slices.DeleteFunc(s.problems(), func(p *tarnv1.Problem) bool { return p.GetSeverity() != tarnv1.Severity_SEVERITY_CRITICAL })
	if len(all) != 1 || all[0].GetKind() != tarnv1.ProblemKind_PROBLEM_KIND_ZONE_DOWN || all[0].GetCommand() != "tarn zone failover "+zone {
		t.Errorf("the problems are %v", all)
	}
	if z := zoneNamed(t, op, target.GetAvailabilityZone()); z.GetCopies() != 1 || !slices.Equal(z.GetNamesAtRisk(), []string{share.GetName()}) {
		t.Errorf("the other zone is %v", z)
	}
	plan, err := op.Hosts.FailOverZone(t.Context(), &tarnv1.FailOverHostRequest{Id: zone, DryRun: true})
	if err != nil || len(plan.GetConsents()) != 1 {
		t.Fatal(plan, err)
	}
	req := &tarnv1.FailOverHostRequest{Id: target.GetAvailabilityZone(), Consents: plan.GetConsents(), Reason: "power cut", AttestHostIsDown: true}
	_, err = op.Hosts.FailOverZone(t.Context(), req)
	wantCode(t, err, connect.CodeFailedPrecondition)
	req.Id = zone
	if _, err := op.Hosts.FailOverZone(t.Context(), req); err != nil || s.Fencing(share).GetPreparing().GetTargetReplicaId() != target.GetId() {
		t.Error(s.Fencing(share), err)
	}
}

func TestOneCallEvacuates(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, owner, target := s.loseOwner(op)
	s.report(owner, -aLongTest)
	s.MarkInSync(target.GetId())
	s.Soft.Report(&tarnv1.ReportRequest{HostId: target.GetHostId(), SessionId: "just started", Sequence: 1}, time.Now().Add(aLongTest))
	var ids []string
	for range 2 {
		answer, err := op.Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{HostId: owner.GetHostId()})
		if err != nil || len(answer.GetMoves()) != 1 || !strings.Contains(answer.GetMoves()[0].GetDetail(), "is not ready") {
			t.Fatal(answer, err)
		}
		ids = append(ids, answer.GetMoves()[0].GetMove().GetId())
	}
	if target, _ = s.FSM.View().Replica(target.GetId()); ids[0] != ids[1] || target.GetQueuedPromotion().GetOpId() != ids[0] || s.Fencing(share).GetPreparing() != nil {
		t.Errorf("the moves are %v, and the target has %v", ids, target.GetQueuedPromotion())
	}
}

func TestMaintenanceIsOneWarning(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.AddHost("one", "az1")
	ids := []string{s.AddHost("two", "az2"), s.AddHost("three", "az2")}
	if _, err := s.Operator().Hosts.Evacuate(t.Context(), &tarnv1.MoveSharesRequest{Zone: "az2"}); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		s.markDown(id)
	}
	if all := s.problems(); len(all) != 1 || all[0].GetSeverity() != tarnv1.Severity_SEVERITY_WARNING || !strings.Contains(all[0].GetText(), "three (evacuated), two (evacuated)") {
		t.Errorf("the problems are %v", all)
	}
	if status, _ := s.Operator().Operator.GetStatus(t.Context(), &tarnv1.GetStatusRequest{}); display.Severity(status) != tarnv1.Severity_SEVERITY_WARNING {
		t.Errorf("the cluster is %v", display.Severity(status))
	}
}
