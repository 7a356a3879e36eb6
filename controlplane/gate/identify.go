package gate

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/controlplane/consensus"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// reflectionPath begins the paths of gRPC's reflection service.
const reflectionPath = "/grpc.reflection."

// identify is the outermost HTTP handler. It authenticates the caller by certificate or token, and
// refuses anonymous requests other than Join without reading their body.
type identify struct {
	next   http.Handler
	table  map[string]method
	state  State
	behind func() *consensus.NotLeaderError
	relay  *relay // nil if requests are never relayed
	person func(der []byte) (identity.Identity, error)
	// keystone validates tokens that the cluster did not issue. If it is nil, they are refused.
	keystone *tokenCache
	log      logging
}

// ServeHTTP implements http.Handler.
func (i *identify) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	behind := i.behind() // must be read before the state
	who, err := i.callerOf(r)
	if certificateEnding(r, time.Now()) {
		// Make the client reconnect, so that it presents its renewed certificate.
		w.Header().Set("Connection", "close")
	}
	w.Header().Set(keepsKeysHeader, "yes") // without it, a client of 0.9 repeats no update that names a revision
	_, known := i.table[r.URL.Path]
	who.anyNode = known && (err == nil || errors.Is(err, errUserToken) || errors.Is(err, errUnverified)) && i.relay.mayRelay(r, who)
	if who.anyNode && behind != nil && behind.LeaderAddr != "" {
		if err == nil { // otherwise the leader may still know the token
			limitReading(w, who, known)
		}
		i.relay.pass(w, r, behind.LeaderAddr, func() { i.serveLocally(w, r, who, err, behind) })
		return
	}
	i.serveLocally(w, r, who, err, behind)
}

// serveLocally passes the request to this node's services, or refuses it. who and err are the result
// of authentication. behind is nil on the leader.
func (i *identify) serveLocally(w http.ResponseWriter, r *http.Request, who Caller, err error, behind *consensus.NotLeaderError) {
	m, known := i.table[r.URL.Path]
	switch {
	case errors.Is(err, errUserToken) && behind != nil:
		// The token may be so new that only the leader knows it.
		refuseUnread(w, r, notLeader(who.notLeaderError(behind)))
	case err != nil:
		i.refuse(w, r, Caller{Grant: anonymous, remote: who.remote, via: who.via}, notIdentified(err))
	case who.Grant == anonymous && m.machines&anonymous == 0:
		i.refuse(w, r, who, connect.NewError(connect.CodeUnauthenticated, errors.New("a user token or a client certificate of this cluster is required")))
	case !known && !strings.HasPrefix(r.URL.Path, reflectionPath):
		refuseUnread(w, r, connect.NewError(connect.CodeUnimplemented, fmt.Errorf("there is no method %s", r.URL.Path)))
	case !known && who.Grant != Operator:
		i.refuse(w, r, who, connect.NewError(connect.CodePermissionDenied, Denied("role %s may not call %s", who.role(), r.URL.Path)))
	default:
		limitReading(w, who, known)
		i.next.ServeHTTP(w, r.WithContext(withCaller(r.Context(), who)))
	}
}

// notIdentified translates a failure of authentication into a Connect error.
func notIdentified(err error) *connect.Error {
	code, retry := connect.CodeUnauthenticated, false
	switch {
	case errors.Is(err, identity.ErrTooMany):
		code = connect.CodeResourceExhausted
	case errors.Is(err, errGuesses):
		code, retry = connect.CodeResourceExhausted, true
	case errors.Is(err, errUnverified):
		code, retry = connect.CodeUnavailable, true
	}
	refusal := connect.NewError(code, err)
	if errors.Is(err, errRevoked) {
		refusal = withDetail(code, err, &tarnv1.IdentityRevoked{})
	}
	if retry {
		refusal.Meta().Set(client.RetryAfterHeader, "1")
	}
	return refusal
}

// limitReading sets a deadline for reading the request body, so that a slow sender cannot hold a
// connection. Reflection gets none, because it streams; it is for operators only.
func limitReading(w http.ResponseWriter, who Caller, known bool) {
	limit := bodyTime
	if who.Grant == anonymous {
		limit = strangerBodyTime
	}
	if known {
		// The error is ignored: only a ResponseWriter without a connection lacks deadlines.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(limit))
	}
}

func (i *identify) refuse(w http.ResponseWriter, r *http.Request, who Caller, refusal *connect.Error) {
	i.log.deny(r.Context(), who, r.URL.Path, refusal)
	refuseUnread(w, r, refusal)
}

// certificateEnding reports whether the connection's client certificate has expired or is in the last
// sixth of its lifetime. TLS checks it only once, in the handshake.
func certificateEnding(r *http.Request, now time.Time) bool {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return false
	}
	leaf := r.TLS.PeerCertificates[0]
	return now.After(leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 6))
}

// callerOf authenticates a request by its certificate or user token. Without either it returns an
// anonymous caller. A revoked identity or an invalid token is an error instead, so that its owner
// learns why the request is refused.
func (i *identify) callerOf(r *http.Request) (Caller, error) {
	who := Caller{Grant: anonymous, remote: r.RemoteAddr}
	if r.TLS == nil {
		return who, nil
	}
	v, now := i.state.View(), time.Now()
	if len(r.TLS.PeerCertificates) == 0 {
		who, err := i.byToken(r.Context(), v, who, r.Header, now)
		if err == nil && who.Grant != anonymous {
			err = identity.Claim(r.Context(), who.Identity.ID)
		}
		return who, err
	}
	id, err := identity.Peer(*r.TLS)
	if err != nil || now.After(r.TLS.PeerCertificates[0].NotAfter) {
		return who, nil
	}
	if v.Revoked(id.ID) {
		return who, errRevoked
	}
	if id.Role == identity.RoleControl && r.Header.Get(relayedHeader) != "" {
		return i.relayedCaller(v, r, id, now)
	}
	if r.Header.Get(authorizationHeader) != "" {
		return who, errTwoIdentities
	}
	who.Identity, who.Grant, who.Certificate = id, grantOf(id), r.TLS.PeerCertificates[0]
	return who, nil
}

func refuseUnread(w http.ResponseWriter, r *http.Request, refusal *connect.Error) {
	writer := connect.NewErrorWriter()
	if writer.IsSupported(r) {
		// Write fails only if the connection is broken, and then the client cannot be told.
		_ = writer.Write(w, r, withReason(refusal))
		return
	}
	status := http.StatusForbidden
	switch refusal.Code() {
	case connect.CodeUnauthenticated:
		status = http.StatusUnauthorized
	case connect.CodeUnimplemented:
		status = http.StatusNotFound
	}
	http.Error(w, refusal.Message(), status)
}

// Timeouts for reading a request's body. bodyTime must exceed the longest long poll, because over
// HTTP/1.1 the read deadline also ends a poll.
const (
	bodyTime         = 90 * time.Second
	strangerBodyTime = 5 * time.Second
)
