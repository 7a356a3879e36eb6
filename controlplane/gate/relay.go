package gate

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/raftfsm"
)

// relayTime is the timeout of a relayed request, including its body and its response.
const relayTime = longestInquiry + time.Minute

// Headers that a control-plane node adds to a relayed request. They are ignored in requests from any
// other caller.
const (
	relayedHeader     = "Tarn-Relayed"             // address of the caller
	relayedCertHeader = "Tarn-Relayed-Certificate" // the caller's, as base64 DER; absent with a token
)

// ErrUnreached is wrapped by errors of Config.Nodes if no part of the request was sent.
var ErrUnreached = errors.New("the node cannot be reached")

// relay forwards the requests of people to the leader, with their token or certificate.
type relay struct{ proxy *httputil.ReverseProxy }

var errNewLeader = errors.New("the leader has changed")

func newRelay(transport http.RoundTripper, log *slog.Logger) *relay {
	return &relay{&httputil.ReverseProxy{
		Transport: transport,
		Rewrite:   func(r *httputil.ProxyRequest) { r.In.Context().Value(relayKey{}).(*relayedCall).address(r) },
		ModifyResponse: func(r *http.Response) error {
			if r.Header.Get(LeaderHeader) != "" {
				return errNewLeader
			}
			r.Header.Del(keepsKeysHeader) // this node has set it already
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			log.DebugContext(r.Context(), "request was not passed on", "procedure", r.URL.Path, "err", err)
			if errors.Is(err, ErrUnreached) {
				r.Context().Value(relayKey{}).(*relayedCall).fallback()
				return
			}
			refuseUnread(w, r, noAnswer(err))
		},
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}}
}

// noAnswer returns the error for a relayed request that got no response from the leader.
func noAnswer(err error) *connect.Error {
	return shortlyUnavailable(fmt.Errorf("no answer from the leader, repeat the request with the same ids: %w", err))
}

type relayKey struct{}

// relayedCall is the state of one request that is being relayed to the leader.
type relayedCall struct {
	leader string
	// fallback handles the request on this node. It is called only if nothing reached the leader.
	fallback func()
}

func (p *relayedCall) address(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme, r.Out.URL.Host = "https", p.leader
	r.Out.Host = p.leader
	r.Out.Header.Set(client.DirectHeader, "yes") // prevents a second relay
	r.Out.Header.Set(relayedHeader, r.In.RemoteAddr)
	r.Out.Header.Del(relayedCertHeader)
	if r.In.TLS != nil && len(r.In.TLS.PeerCertificates) > 0 {
		r.Out.Header.Set(relayedCertHeader, base64.StdEncoding.EncodeToString(r.In.TLS.PeerCertificates[0].Raw))
	}
}

// mayRelay reports whether a request may be relayed. Only those of people are, because machines find
// the leader themselves.
func (p *relay) mayRelay(r *http.Request, who Caller) bool {
	ofPerson := who.Grant&(Reader|Member|Operator) != 0 || r.Header.Get(authorizationHeader) != ""
	return p != nil && ofPerson && r.Header.Get(client.DirectHeader) == ""
}

func (p *relay) pass(w http.ResponseWriter, r *http.Request, leader string, fallback func()) {
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), relayKey{}, &relayedCall{leader, fallback}), relayTime)
	defer cancel()
	defer r.Body.Close() // the transport may outlive this handler, and must not read on
	out := r.WithContext(ctx)
	out.Body = io.NopCloser(r.Body) // a transport that cannot connect closes the body, which fallback still needs
	p.proxy.ServeHTTP(w, out)
}

// relayedCaller authenticates the original caller of a request that the control-plane node by has
// relayed. The request gets the rights of that caller's token or certificate, never the node's.
//
// The node is trusted to have verified that the caller holds the certificate's key. This grants it
// nothing new: any control-plane node may become the leader and write any command itself.
func (i *identify) relayedCaller(v *raftfsm.View, r *http.Request, by identity.Identity, now time.Time) (Caller, error) {
	who := Caller{Grant: anonymous, remote: r.Header.Get(relayedHeader), via: by.URI()}
	encoded := r.Header.Get(relayedCertHeader)
	if encoded == "" {
		return i.byToken(r.Context(), v, who, r.Header, now)
	}
	if r.Header.Get(authorizationHeader) != "" {
		return who, errTwoIdentities
	}
	der, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return who, fmt.Errorf("header %s: %w", relayedCertHeader, err)
	}
	id, err := i.person(der)
	if err != nil {
		return who, err
	}
	if v.Revoked(id.ID) {
		return who, errRevoked
	}
	who.Identity, who.Grant = id, grantOf(id)
	who.Certificate, err = x509.ParseCertificate(der)
	return who, err
}
