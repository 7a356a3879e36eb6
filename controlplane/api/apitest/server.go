package apitest

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api"
	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/controlplane/identity"
	"tarn/controlplane/observe"
	"tarn/controlplane/policy"
	"tarn/controlplane/reconcile"
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// Server is the API of one control-plane node behind real TLS, on a loopback port.
type Server struct {
	T      testing.TB
	CA     *identity.CA
	Log    *Log
	FSM    *raftfsm.FSM
	Soft   *observe.State
	Leases *observe.Leases
	Addr   string
	Config api.Config

	Auditor  *Auditor
	policies *switched
	Deposed  atomic.Bool // another node leads
	CutOff   atomic.Bool // this node hears no leader
}

// switched is a policy that a test changes.
type switched struct{ now atomic.Pointer[policy.Policy] }

func (s *switched) Policy() *policy.Policy { return s.now.Load() }

// SetPolicy puts the text of a policy.yaml in force.
func (s *Server) SetPolicy(text string) {
	s.T.Helper()
	p, err := policy.Parse([]byte(text), gate.Actions())
	if err != nil {
		s.T.Fatal(err)
	}
	s.policies.now.Store(p)
}

// New starts a server at the newest command version. It stops when the test ends.
func New(t testing.TB) *Server {
	t.Helper()
	return NewAt(t, raftfsm.CommandVersion, func(h http.Handler) http.Handler { return h })
}

// NewAt is like New for a cluster at the given command version. The server's handler is passed
// through wrap.
func NewAt(t testing.TB, version uint32, wrap func(http.Handler) http.Handler) *Server {
	t.Helper()
	ca, err := identity.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	soft, err := observe.New(observe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	fsm := raftfsm.New(raftfsm.Config{OnHalt: func(err error) { t.Errorf("state machine halted: %v", err) }})
	s := &Server{T: t, CA: ca, FSM: fsm, Log: &Log{fsm: fsm}, Soft: soft, Leases: observe.NewLeases(), Auditor: &Auditor{}, policies: &switched{}}
	s.SetPolicy("")
	_, err = s.Log.Propose(context.Background(), &raftv1.Command{Verb: &raftv1.Command_SetCommandVersion{
		SetCommandVersion: &raftv1.SetCommandVersion{Version: version},
	}})
	if err != nil {
		t.Fatal(err)
	}
	s.SetLeaseWait(reconcile.DefaultPolicy().LeaseWait)
	// A host that never reports would count as silent in a slow test. Tests of silence call Lead themselves.
	soft.Lead(time.Now().Add(time.Hour))
	s.Leases.Lead(time.Now())
	node := members{uuid.NewString(), &s.Deposed, &s.CutOff}
	none := func() []string { return nil }
	s.Config = api.Config{
		NodeID: node.id, ClusterID: "test", State: fsm, Log: s.Log, Cluster: node, Membership: node, Quorum: threeVotes{},
		Soft: soft, Leases: s.Leases, LeaseDuration: 3 * time.Second, KeepDeleted: time.Hour, HoldReset: time.Hour, Policy: reconcile.DefaultPolicy(), Logger: slog.New(slog.DiscardHandler),
		Authority:  api.Authority{CA: ca, CAHash: ca.Hash(), Addresses: none},
		Upkeep:     api.Upkeep{Address: "node.example:7400", RenewEnded: time.Hour, ScrubWithin: 24 * time.Hour},
		Gossip:     ringOfTests{},
		Signs:      new(api.SignsOfLife),
		Reflection: true, Audit: s.Auditor, Policies: s.policies, Behind: none, OtherRules: none,
		Measure: func(string, string, time.Duration) {}, Count: func(string, string, int) {}, Placed: func(time.Duration) {},
	}
	handler, err := api.New(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(wrap(handler))
	web.EnableHTTP2 = true
	web.TLS = s.material(identity.Subject{Role: identity.RoleControl}).JoinServerConfig("h2", "http/1.1")
	web.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	web.StartTLS()
	t.Cleanup(web.Close)
	s.Addr = strings.TrimPrefix(web.URL, "https://")
	return s
}

// SetLeaseWait records in the log how long a leader has to wait for leases to expire.
func (s *Server) SetLeaseWait(wait time.Duration) {
	s.T.Helper()
	res, err := s.Log.Propose(context.Background(), &raftv1.Command{Verb: &raftv1.Command_SetLeaseWait{
		SetLeaseWait: &raftv1.SetLeaseWait{Wait: durationpb.New(wait), LedTerm: 1},
	}, ProposerTerm: 1})
	if err != nil || res.Err != nil {
		s.T.Fatal(res, err)
	}
}

// savePKI writes a new certificate for subject, with its key and authority, to a directory, and returns that.
func (s *Server) savePKI(subject identity.Subject) string {
	s.T.Helper()
	if subject.ID == "" {
		subject.ID = uuid.NewString()
	}
	cert, key, err := s.CA.IssueKey(subject)
	if err != nil {
		s.T.Fatal(err)
	}
	dir := s.T.TempDir()
	if err := identity.SaveNode(dir, s.CA.CertPEM(), cert, key); err != nil {
		s.T.Fatal(err)
	}
	return dir
}

func (s *Server) material(subject identity.Subject) *identity.Material {
	s.T.Helper()
	m, err := identity.LoadMaterial(s.savePKI(subject))
	if err != nil {
		s.T.Fatal(err)
	}
	return m
}

// OperatorConfig returns the path of a configuration for an operator's command line.
func (s *Server) OperatorConfig() string {
	s.T.Helper()
	dir := s.savePKI(OperatorSubject())
	path := filepath.Join(dir, "client.toml")
	if err := os.WriteFile(path, fmt.Appendf(nil, "addresses = [%q]\npki = %q\n", s.Addr, dir), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return path
}

// TLS returns a client configuration with a new certificate for subject.
func (s *Server) TLS(subject identity.Subject) *tls.Config {
	return s.material(subject).ClientConfig(identity.RoleControl)
}

// Client returns a client of the server that connects with conf.
func (s *Server) Client(conf *tls.Config) *client.Client {
	s.T.Helper()
	cl, err := client.New(client.Config{Addresses: []string{s.Addr}, TLS: conf})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(cl.Close)
	return cl
}

// OperatorSubject returns the subject of an operator's certificate.
func OperatorSubject() identity.Subject { return identity.Subject{Role: identity.RoleOperator} }

// MemberSubject returns the subject of the certificate of a project's member.
func MemberSubject(project string) identity.Subject {
	return identity.Subject{Role: identity.RoleClient, Project: project, ProjectRole: identity.ProjectMember}
}

// Operator returns a client with a new operator's certificate.
func (s *Server) Operator() *client.Client { return s.Client(s.TLS(OperatorSubject())) }

// Member returns a client with a new certificate of a member of project.
func (s *Server) Member(project string) *client.Client {
	return s.Client(s.TLS(MemberSubject(project)))
}

// HTTPClient returns a plain HTTP client that connects with conf.
func HTTPClient(t testing.TB, conf *tls.Config) *http.Client {
	transport := &http.Transport{TLSClientConfig: conf, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}
