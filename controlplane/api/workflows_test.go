package api_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// aLongTest dates a report into the future, so that its host stays punctual however long a test takes.
const aLongTest = time.Hour

// loseOwner returns a share whose active replica's host has been silent for a minute, that replica,
// and the other one.
func (s *server) loseOwner(op *client.Client) (share *tarnv1.Share, owner, target *tarnv1.Replica) {
	share, target = s.AddPromotableShare(op)
	owner, _ = s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	hour := time.Now().Add(-time.Hour)
	s.Soft.Lead(hour)
	s.Leases.Lead(hour)
	s.report(owner, time.Minute)
	s.report(target, -aLongTest)
	return share, owner, target
}

func failoverOf(t *testing.T, op *client.Client, hostID string) *tarnv1.FailOverHostRequest {
	t.Helper()
	plan, err := op.Hosts.FailOverHost(t.Context(), &tarnv1.FailOverHostRequest{Id: hostID, DryRun: true})
	if err != nil || len(plan.GetConsents()) != 1 {
		t.Fatalf("the plan is %v, %v", plan, err)
	}
	return &tarnv1.FailOverHostRequest{Id: hostID, Consents: plan.GetConsents(), Reason: "the rack is dark", AttestHostIsDown: true}
}

func TestFailOverHost(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, owner, target := s.loseOwner(op)
	before := s.Log.Proposals()
	limited, err := op.Hosts.FailOverHost(t.Context(), &tarnv1.FailOverHostRequest{Id: owner.GetHostId(), DryRun: true, MaxLoss: durationpb.New(-1)})
	if err != nil || len(limited.GetConsents()) != 0 || limited.GetPlan().GetShares()[0].GetObstacle() == "" {
		t.Errorf("with a limit the plan is %v, %v", limited, err)
	}
	req := failoverOf(t, op, owner.GetHostId())
	for name, spoil := range map[string]func(*tarnv1.FailOverHostRequest){
		"no reason":        func(r *tarnv1.FailOverHostRequest) { r.Reason = "" },
		"no consents":      func(r *tarnv1.FailOverHostRequest) { r.Consents = nil },
		"no limit":         func(r *tarnv1.FailOverHostRequest) { r.Consents[0].HeadGuid = 0 },
		"another snapshot": func(r *tarnv1.FailOverHostRequest) { r.Consents[0].HeadGuid++ },
		"a living host":    func(r *tarnv1.FailOverHostRequest) { r.Id = target.GetHostId() },
	} {
		bad := proto.CloneOf(req)
		spoil(bad)
		if answer, err := op.Hosts.FailOverHost(t.Context(), bad); err == nil && len(answer.GetRefusals()) == 0 || s.Log.Proposals() != before {
			t.Fatalf("%s: %v, %v", name, answer, err)
		}
	}
	s.Auditor.Take()
	for range 2 {
		if answer, err := op.Hosts.FailOverHost(t.Context(), req); err != nil || len(answer.GetRefusals()) > 0 {
			t.Fatal(answer, err)
		}
	}
	p := s.Fencing(share).GetPreparing()
	if p.GetOpId() != req.GetConsents()[0].GetOpId() || p.GetConsent().GetHeadGuid() != 7 || p.GetConsent().GetReason() != req.GetReason() {
		t.Errorf("the promotion is %v", p)
	}
	intents := s.Auditor.Take()
	if len(intents) == 0 || !strings.HasSuffix(intents[0].Action, "/PromoteReplica") || !strings.HasPrefix(p.GetAttestation(), intents[0].Actor+":") ||
		!strings.Contains(intents[0].Actor, "operator") {
		t.Errorf("the audit file has %v for %v", intents, p)
	}
}

// TestFailOverHostHasTheCallersRights: the policy decides on each promotion.
func TestFailOverHostHasTheCallersRights(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	share, owner, _ := s.loseOwner(op)
	req := failoverOf(t, op, owner.GetHostId())
	s.SetPolicy(`"share_replica:promote_forced": "!"`)
	answer, err := op.Hosts.FailOverHost(t.Context(), req)
	if err != nil || !strings.Contains(answer.GetRefusals()[share.GetId()], "share_replica:promote_forced") || s.Fencing(share).GetPreparing() != nil {
		t.Error(answer, err)
	}
}

// TestWorkflowNamesTheLeader: a follower's refusal reaches the caller from a nested call.
func TestWorkflowNamesTheLeader(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.Log.BecomeFollower()
	hosts := tarnv1connect.NewHostServiceClient(apitest.HTTPClient(t, s.TLS(apitest.OperatorSubject())), "https://"+s.Addr)
	_, err := hosts.FailOverHost(t.Context(), &tarnv1.FailOverHostRequest{Id: "one", DryRun: true})
	rpc, _ := errors.AsType[*connect.Error](err)
	if leader, _ := client.Detail[*tarnv1.NotLeader](err); leader.GetLeaderAddress() != apitest.LeaderAddr || rpc.Meta().Get("Tarn-Leader") != apitest.LeaderAddr {
		t.Error(err)
	}
}

func TestReplaceHost(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	old := s.AddHost("one", "az1")
	s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	by := s.AddHost("two", "az2")
	before := s.Log.Proposals()
	for ref, want := range map[string]connect.Code{"one": connect.CodeFailedPrecondition, "three": connect.CodeNotFound, "two#usb": connect.CodeNotFound} {
		_, err := op.Hosts.ReplaceHost(t.Context(), &tarnv1.ReplaceHostRequest{Id: "one", By: ref})
		wantCode(t, err, want)
	}
	s.SetPolicy(`"share_replica:force_delete": "!"`)
	_, err := op.Hosts.ReplaceHost(t.Context(), &tarnv1.ReplaceHostRequest{Id: "one", By: "two", Force: true})
	wantCode(t, err, connect.CodePermissionDenied)
	req := &tarnv1.ReplaceHostRequest{Id: "one", By: "two#tank", DryRun: true}
	if h, err := op.Hosts.ReplaceHost(t.Context(), req); err != nil || len(h.GetDrainBlockers()) > 0 || s.Log.Proposals() != before {
		t.Errorf("the dry run gives %v, %v", h, err)
	}
	if _, err := op.Quotas.UpdateQuota(t.Context(), &tarnv1.QuotaLimits{ProjectId: "default", Limits: map[string]int64{"share_replicas": 1}}); err != nil {
		t.Fatal(err)
	}
	req.DryRun = false
	if h, err := op.Hosts.ReplaceHost(t.Context(), req); len(h.GetDrainObstacles()) != 1 {
		t.Errorf("without quota it gives %v, %v", h, err)
	}
	restarted := apitest.HostRecord(old, "one", "az1")
	restarted.Version = "newer"
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: restarted}}})
	if h, _ := s.FSM.View().Host(old); !proto.Equal(h.GetDrainTarget(), &tarnv1.DrainTarget{HostId: by, Pool: "tank"}) {
		t.Errorf("after a restart of its agent the host is %v", h)
	}
	if h, err := op.Hosts.EnableHost(t.Context(), &tarnv1.GetRequest{Id: old}); err != nil || h.GetDrainTarget() != nil {
		t.Errorf("enabled, it is %v, %v", h, err)
	}
}

// TestReplicateDatasetChecksLaterStepsFirst: nothing is adopted for a request that would fail afterwards.
func TestReplicateDatasetChecksLaterStepsFirst(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, err := s.Operator().Shares.ReplicateDataset(t.Context(), &tarnv1.ReplicateDatasetRequest{
		Dataset: "tank/home", ToHost: "two", Allow: []string{"192.0.2.7/24"}, Keep: "always", KeepCopy: "never",
	})
	if len(client.Violations(err)) != 3 {
		t.Error(err)
	}
}
