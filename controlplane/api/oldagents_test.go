package api_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// oldAgent is the host "one", which serves a share, and whose agent has the flags of 0.8.
type oldAgent struct {
	*server
	record *tarnv1.Host
	right  *tarnv1.LeaseShare
}

func newOldAgent(t *testing.T) oldAgent {
	s := newServer(t)
	op := s.Operator()
	id, _ := s.storage("one", "az1")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "docs")
	owner := s.FSM.View().ReplicasOfShare(share.GetId())[0]
	record := apitest.HostRecord(id, "one", "az1")
	record.Release, record.Capabilities = 0, map[string]string{"standing_rights": "true", "pledges": "true"}
	return oldAgent{s, record, &tarnv1.LeaseShare{ShareId: share.GetId(), ReplicaId: owner.GetId(), Epoch: 1}}
}

// store writes its registration into the log, as a leader of 0.9 does.
func (a oldAgent) store() {
	a.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: a.record}}})
}

// isRefused makes each call of an agent once. None may get an answer at which it would end its standing rights.
func (a oldAgent) isRefused(session, why string) {
	a.T.Helper()
	id := a.record.GetId()
	web := apitest.HTTPClient(a.T, a.TLS(identity.Subject{Role: identity.RoleAgent, ID: id}))
	granted := a.Leases.LastPossibleGrant(id)
	for procedure, req := range map[string]proto.Message{
		tarnv1connect.AgentServiceReportProcedure: &tarnv1.ReportRequest{HostId: id, SessionId: session},
		tarnv1connect.AgentServiceRenewLeaseProcedure: &tarnv1.RenewLeaseRequest{
			HostId: id, SessionId: session, Shares: []*tarnv1.LeaseShare{a.right},
		},
	} {
		if got := post(a.T, web, a.Addr, procedure, req); got.code != "unavailable" || !strings.Contains(got.message, why) {
			a.T.Errorf("%s: %s: %s", procedure, got.code, got.message)
		}
	}
	if _, heard := a.Soft.Snapshot(time.Now(), a.Leases).Hosts[id]; heard || a.Leases.LastPossibleGrant(id) != granted {
		a.T.Error("the leader counts a report or a grant")
	}
}

func (a oldAgent) isNamed() bool {
	status, err := a.Operator().Operator.GetStatus(a.T.Context(), &tarnv1.GetStatusRequest{})
	if err != nil {
		a.T.Fatal(err)
	}
	for _, p := range status.GetProblemDetails() {
		if p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_UPGRADE_DUE {
			return strings.Contains(p.GetText(), upgradeFirst)
		}
	}
	return false
}

const upgradeFirst = "upgrade one to 0.9 first, or stop all machines"

func TestRunningOldAgentIsRefusedByName(t *testing.T) {
	t.Parallel()
	a := newOldAgent(t)
	a.store()
	a.isRefused("upgraded", "has not registered")
	if a.isNamed() {
		t.Error("a stored release is a problem")
	}
	if a.isRefused("first", upgradeFirst); !a.isNamed() {
		t.Error("no problem names it")
	}

	revision, _ := a.FSM.View().HostRevision(a.record.GetId())
	news, err := a.agentOf(a.record.GetId()).Assignments(t.Context(), &tarnv1.AssignmentsRequest{HostId: a.record.GetId()})
	if err != nil || !proto.Equal(news, &tarnv1.AssignmentsResponse{Revision: revision, Unchanged: true}) {
		t.Errorf("its poll: %v, %v", news, err)
	}

	// A node that is cut off may have only an old record of a host that is upgraded by now.
	a.CutOff.Store(true)
	web := apitest.HTTPClient(t, a.TLS(identity.Subject{Role: identity.RoleAgent, ID: a.record.GetId()}))
	poll := &tarnv1.AssignmentsRequest{HostId: a.record.GetId()}
	if got := post(t, web, a.Addr, tarnv1connect.AgentServiceAssignmentsProcedure, poll); got.code != "unavailable" {
		t.Errorf("the host is not sent to another node: %s: %s", got.code, got.message)
	}
	a.CutOff.Store(false)

	// An agent of 0.9 has no number either.
	a.record.SessionId, a.record.Capabilities[extraspec.KeepsNamesCapability] = "upgraded", "true"
	if _, err := a.agentOf(a.record.GetId()).Register(t.Context(), &tarnv1.RegisterRequest{Host: a.record}); err != nil || a.isNamed() {
		t.Errorf("after its upgrade it is still refused: %v", err)
	}
}

func TestDowngradedAgentIsRefusedByName(t *testing.T) {
	t.Parallel()
	a := newOldAgent(t)
	a.record.SessionId = uuid.NewString()
	web := apitest.HTTPClient(t, a.TLS(identity.Subject{Role: identity.RoleAgent, ID: a.record.GetId()}))
	got := post(t, web, a.Addr, tarnv1connect.AgentServiceRegisterProcedure, &tarnv1.RegisterRequest{Host: a.record})
	if got.code != "unavailable" || !strings.Contains(got.message, upgradeFirst) || !a.isNamed() {
		t.Errorf("its registration: %s: %s", got.code, got.message)
	}
	a.isRefused(a.record.GetSessionId(), upgradeFirst)
}

func TestRefusedAgentLearnsWhichRightsHaveEnded(t *testing.T) {
	t.Parallel()
	a := newOldAgent(t)
	a.store()
	id, ended := a.record.GetId(), proto.CloneOf(a.right)
	ended.Epoch++
	web := apitest.HTTPClient(t, a.TLS(identity.Subject{Role: identity.RoleAgent, ID: id}))
	agent := tarnv1connect.NewAgentServiceClient(web, "https://"+a.Addr)
	for _, session := range []string{"first", "restarted"} {
		res, err := agent.RenewLease(t.Context(), &tarnv1.RenewLeaseRequest{
			HostId: id, SessionId: session, Nonce: 7, Shares: []*tarnv1.LeaseShare{a.right, ended},
		})
		if err != nil || res.GetNonce() != 7 || len(res.GetGranted()) > 0 || len(res.GetRevoked()) != 1 || !proto.Equal(res.GetRevoked()[0], ended) {
			t.Errorf("session %s: %v, %v", session, res, err)
		}
	}
	short := &tarnv1.RenewLeaseRequest{HostId: id, SessionId: "first", ShareCount: 1, Revision: a.FSM.View().HostStamp(id)}
	if _, err := agent.RenewLease(t.Context(), short); connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("a short renewal: %v", err)
	}
	short.Revision = []byte("out of date")
	if res, err := agent.RenewLease(t.Context(), short); err != nil || res.GetUnchanged() {
		t.Errorf("a short renewal that is out of date: %v, %v", res, err)
	}
}
