package api_test

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/identity"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// endedIdentity returns a certificate of the authority ca that has ended at a time.
func endedIdentity(t *testing.T, ca *identity.CA, subject identity.Subject, end time.Time) *identity.Material {
	certPEM, keyPEM, unissued := ca.IssueKey(subject)
	caKey, _ := ca.KeyPEM()
	own, _ := tls.X509KeyPair(certPEM, keyPEM)
	signer, _ := tls.X509KeyPair(ca.CertPEM(), caKey)
	own.Leaf.NotBefore, own.Leaf.NotAfter = end.Add(-time.Hour), end
	der, unsigned := x509.CreateCertificate(rand.Reader, own.Leaf, signer.Leaf, own.Leaf.PublicKey, signer.PrivateKey)
	dir := t.TempDir()
	unsaved := identity.SaveNode(dir, ca.CertPEM(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), keyPEM)
	m, err := identity.LoadMaterial(dir)
	if err = errors.Join(unissued, unsigned, unsaved, err); err != nil {
		t.Fatal(err)
	}
	return m
}

func (s *server) noteHost(t *raftv1.HostTransition) {
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Hosts: []*raftv1.HostTransition{t}}}})
}

func (s *server) hasProblem(kind tarnv1.ProblemKind, text string) bool {
	return slices.ContainsFunc(s.problems(), func(p *tarnv1.Problem) bool { return p.GetKind() == kind && strings.Contains(p.GetText(), text) })
}

func TestRenewEnded(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	other, _ := identity.NewCA("test")
	for name, c := range map[string]struct {
		ago                                      time.Duration
		own, up, newer, revoked, removed, forged bool
		unknown, recordedUp                      bool
		role                                     identity.Role
		ca                                       *identity.CA
		refusal                                  string
	}{
		"a silent host":                     {},
		"the node's machine after a year":   {ago: year, own: true},
		"too late":                          {ago: 2 * time.Hour, refusal: "--returning host"},
		"a host that has used a newer one":  {newer: true, refusal: "--returning host"},
		"a host that is up":                 {newer: true, up: true, refusal: "has a newer certificate"},
		"the node's machine while it is up": {own: true, newer: true, up: true, refusal: "has a newer certificate"},
		"one that the record does not know": {unknown: true, refusal: "--returning host"},
		"the same, recorded as up":          {unknown: true, recordedUp: true, refusal: "--returning host"},
		"the same on the node's machine":    {unknown: true, recordedUp: true, own: true},
		"a host that may yet report":        {recordedUp: true, refusal: "may still report"},
		"a host that has reported with it":  {recordedUp: true, up: true},
		"a revoked host":                    {revoked: true, refusal: "revoked"},
		"the node's machine, revoked":       {own: true, revoked: true, refusal: "revoked"},
		"a removed host":                    {removed: true, refusal: "removed"},
		"a certificate that has not ended":  {ago: -time.Minute, refusal: "no ended certificate"},
		"without its key":                   {forged: true, refusal: "no ended certificate"},
		"an operator":                       {role: identity.RoleOperator, refusal: "no ended certificate"},
		"a node":                            {role: identity.RoleControl, refusal: "no ended certificate"},
		"another authority":                 {ca: other, refusal: "no ended certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			s, h := newServer(t), apitest.HostRecord(uuid.NewString(), "host", "az1")
			if h.Address = "127.0.0.9:7410"; c.own {
				h.Address = "node.example:7410"
			}
			s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{Host: h}}})
			end := time.Now().Add(-cmp.Or(c.ago, time.Minute)).Truncate(time.Second)
			last := timestamppb.New(map[bool]time.Time{false: end, true: end.Add(time.Hour)}[c.newer])
			if c.unknown {
				last = timestamppb.New(end.Add(-time.Hour))
			}
			state := map[bool]tarnv1.HostState{false: tarnv1.HostState_HOST_STATE_DOWN, true: tarnv1.HostState_HOST_STATE_UP}[c.recordedUp]
			s.noteHost(&raftv1.HostTransition{Id: h.GetId(), State: state, CertificateEndsAt: last})
			var err error
			switch {
			case c.up:
				s.Soft.Report(&tarnv1.ReportRequest{HostId: h.GetId(), SessionId: "first", Sequence: 1, Full: true, CertificateEndsAt: last}, time.Now())
			case c.revoked:
				_, err = s.Operator().Operator.RevokeUser(t.Context(), &tarnv1.RevokeUserRequest{User: h.GetId(), Reason: "stolen"})
			case c.removed:
				_, err = s.Operator().Hosts.RemoveHost(t.Context(), &tarnv1.GetRequest{Id: h.GetId()})
			}
			req := &tarnv1.RenewEndedRequest{}
			if req.Csr, _, _ = identity.NewCSR(); err != nil {
				t.Fatal(err)
			}
			old := endedIdentity(t, cmp.Or(c.ca, s.CA), identity.Subject{Role: cmp.Or(c.role, identity.RoleAgent), ID: h.GetId()}, end)
			if req.Certificate, req.Signature, _ = old.Endorse(req.GetCsr()); c.forged {
				req.Csr, _, _ = identity.NewCSR()
			}
			s.Auditor.Take()
			got, err := s.Client(s.AnonymousTLS()).Join.RenewEnded(t.Context(), req)
			if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) || (err == nil) != (len(got.GetCertificate()) > 0) {
				t.Fatalf("%v, want %q", err, c.refusal)
			}
			if noted := s.Auditor.Take(); len(noted) != 1 || !strings.HasSuffix(noted[0].Action, "RenewEnded") {
				t.Errorf("the audit file has %v", noted)
			}
			kind := map[bool]tarnv1.ProblemKind{false: tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN, true: tarnv1.ProblemKind_PROBLEM_KIND_HOST_REFUSED}[c.recordedUp]
			if strings.Contains(c.refusal, "--returning") && !s.hasProblem(kind, c.refusal) {
				t.Error(s.problems())
			}
		})
	}
}

// The ports of nodes and agents have one of these two configurations, so no method and no protocol sees an ended certificate.
func TestEndedCertificateOpensNoPort(t *testing.T) {
	t.Parallel()
	ca, _ := identity.NewCA("test")
	host := identity.Subject{Role: identity.RoleAgent, ID: uuid.NewString()}
	valid, ended := endedIdentity(t, ca, host, time.Now().Add(30*time.Minute)), endedIdentity(t, ca, host, time.Now().Add(-time.Minute))
	for _, port := range []*tls.Config{valid.ServerConfig(), valid.JoinServerConfig()} {
		web := httptest.NewUnstartedServer(http.NotFoundHandler())
		web.TLS, web.Config.ErrorLog = port, slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
		web.StartTLS()
		t.Cleanup(web.Close)
		for _, m := range []*identity.Material{valid, ended} {
			res, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: m.ClientConfig(identity.RoleAgent), DisableKeepAlives: true}}).Get(web.URL)
			if err == nil {
				res.Body.Close()
			}
			if (err == nil) != (m == valid) {
				t.Errorf("with a certificate that ends at %s: %v", m.NotAfter(), err)
			}
		}
	}
}
