package gate

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/controlplane/consensus"
	"tarn/proto/tarn/v1/tarnv1connect"
	"tarn/raftfsm"
)

// body cannot be read after it was closed, as those of requests.
type body struct {
	io.Reader
	closed bool
}

func (b *body) Read(p []byte) (int, error) {
	if b.closed {
		return 0, errors.New("read after close")
	}
	return b.Reader.Read(p)
}

func (b *body) Close() error {
	b.closed = true
	return nil
}

// unreached is http.Transport for a node that takes no connection.
type unreached struct{}

func (unreached) RoundTrip(r *http.Request) (*http.Response, error) {
	return nil, errors.Join(r.Body.Close(), fmt.Errorf("connection refused: %w", ErrUnreached))
}

// TestUnreachedLeaderLeavesTheRequest: a follower that cannot pass a request on lets its own
// services read it.
func TestUnreachedLeaderLeavesTheRequest(t *testing.T) {
	fsm := raftfsm.New(raftfsm.Config{}) // as after a restart
	g := New(Config{
		State: fsm, Nodes: unreached{}, Logger: slog.New(slog.DiscardHandler),
		Behind: func() *consensus.NotLeaderError { return &consensus.NotLeaderError{LeaderAddr: "192.0.2.1:7400"} },
	})
	services := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(r.Body)
		fmt.Fprint(w, string(text), " ", err, " ", From(r.Context()).anyNode)
	})
	req := httptest.NewRequest(http.MethodPost, tarnv1connect.ShareServiceListSharesProcedure, &body{Reader: strings.NewReader("all")})
	id := &url.URL{Scheme: "spiffe", Host: "test", Path: "/operator/" + uuid.NewString()}
	req.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{URIs: []*url.URL{id}, SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}}}
	w := httptest.NewRecorder()
	g.Handler(services).ServeHTTP(w, req)
	if got := w.Body.String(); got != "all <nil> true" {
		t.Errorf("%d %s", w.Code, got)
	}
}
