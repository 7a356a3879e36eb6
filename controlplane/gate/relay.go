package gate

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	"tarn/raftfsm"
)

// relayTime bounds one request that is passed on, with its body and its answer.
const relayTime = 2 * time.Minute

// Headers of requests that control-plane nodes pass on. They mean nothing from anybody else.
const (
	relayedHeader     = "Tarn-Relayed"             // address of the caller
	relayedCertHeader = "Tarn-Relayed-Certificate" // of the caller, DER in base64; none if there is a token
)

// ErrUnreached is wrapped by the errors of Config.Nodes for a request of which nothing was sent.
var ErrUnreached = errors.New("the node cannot be reached")

// relay passes requests of people on to the leader, with their token or certificate.
type relay struct{ proxy *httputil.ReverseProxy }

var errNewLeader = errors.New("the leader has changed")

func newRelay(transport http.RoundTripper, log *slog.Logger) *relay {
	return &relay{&httputil.ReverseProxy{
		Transport: transport,
		Rewrite:   func(r *httputil.ProxyRequest) { r.In.Context().Value(relayKey{}).(*passing).address(r) },
		ModifyResponse: func(r *http.Response) error {
			if r.Header.Get(LeaderHeader) != "" {
				return errNewLeader
			}
			r.Header.Del(keepsKeysHeader) // this node has said it
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			log.DebugContext(r.Context(), "request was not passed on", "procedure", r.URL.Path, "err", err)
			if errors.Is(err, ErrUnreached) {
				r.Context().Value(relayKey{}).(*passing).alone()
				return
			}
			refuseUnread(w, r, noAnswer(err))
		},
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}}
}

// noAnswer is the refusal of a request that was to be passed on.
func noAnswer(err error) *connect.Error {
	return shortlyUnavailable(fmt.Errorf("no answer from the leader, repeat the request with the same ids: %w", err))
}

type relayKey struct{}

// passing is one request on its way to the leader.
type passing struct {
	leader string
	// alone answers the request here, since the leader has seen nothing of it.
	alone func()
}

func (p *passing) address(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme, r.Out.URL.Host = "https", p.leader
	r.Out.Host = p.leader
	r.Out.Header.Set(client.DirectHeader, "yes") // is not passed on a second time
	r.Out.Header.Set(relayedHeader, r.In.RemoteAddr)
	r.Out.Header.Del(relayedCertHeader)
	if r.In.TLS != nil && len(r.In.TLS.PeerCertificates) > 0 {
		r.Out.Header.Set(relayedCertHeader, base64.StdEncoding.EncodeToString(r.In.TLS.PeerCertificates[0].Raw))
	}
}

// takes tells whether a request may be passed on. Machines find the leader themselves. A leader of an older version would take the
// request for the node's own, with its rights.
func (p *relay) takes(v *raftfsm.View, r *http.Request, who Caller) bool {
	return p != nil && v.CommandVersion() >= raftfsm.Version7 && r.Header.Get(client.DirectHeader) == "" &&
		(who.Grant&(Reader|Member|Operator) != 0 || r.Header.Get(authorizationHeader) != "")
}

func (p *relay) pass(w http.ResponseWriter, r *http.Request, leader string, alone func()) {
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), relayKey{}, &passing{leader, alone}), relayTime)
	defer cancel()
	p.proxy.ServeHTTP(w, r.WithContext(ctx))
}

// relayed names the caller of a request that the control-plane node by has passed on. The
// request has the rights of the caller's token or certificate, never those of the node.
//
// That the caller had the certificate's key is the node's word. It needs no proof: each
// control-plane node may become the leader, and could write any command itself.
func (i *identify) relayed(v *raftfsm.View, r *http.Request, by identity.Identity, now time.Time) (Caller, error) {
	who := Caller{Grant: nobody, remote: r.Header.Get(relayedHeader), via: by.URI()}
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
	return who, nil
}
