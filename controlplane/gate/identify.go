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

// identify is the outermost layer: it names the caller by its certificate and
// turns away, body unread, those who have none and do not come to join.
type identify struct {
	next   http.Handler
	table  map[string]method
	state  State
	behind func() *consensus.NotLeaderError
	relay  *relay // nil: nothing is passed on
	person func(der []byte) (identity.Identity, error)
	// keystone is asked for tokens that the cluster did not give out; nil: they are wrong.
	keystone *told
	log      logging
}

// ServeHTTP implements http.Handler.
func (i *identify) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	behind := i.behind() // before the state is looked at
	who, err := i.callerOf(r)
	if ending(r, time.Now()) {
		// The next connection shows the certificate that the caller has by now.
		w.Header().Set("Connection", "close")
	}
	v := i.state.View()
	tellKeys(w, v)
	_, known := i.table[r.URL.Path]
	who.anyNode = known && (err == nil || errors.Is(err, errUserToken) || errors.Is(err, errUnverified)) && i.relay.takes(v, r, who)
	if who.anyNode && behind != nil && behind.LeaderAddr != "" {
		if err == nil { // else the leader may know whose token it is
			limitReading(w, who, known)
		}
		i.relay.pass(w, r, behind.LeaderAddr, func() { i.answer(w, r, who, err, behind) })
		return
	}
	i.answer(w, r, who, err, behind)
}

// answer lets the services answer who, or refuses for err. behind is nil on the leader.
func (i *identify) answer(w http.ResponseWriter, r *http.Request, who Caller, err error, behind *consensus.NotLeaderError) {
	m, known := i.table[r.URL.Path]
	switch {
	case errors.Is(err, errUserToken) && behind != nil:
		// The token may be so new that only the leader knows it.
		refuseUnread(w, r, notLeader(who.told(behind)))
	case err != nil:
		i.refuse(w, r, Caller{Grant: nobody, remote: who.remote, via: who.via}, notIdentified(err))
	case who.Grant == nobody && m.machines&nobody == 0:
		i.refuse(w, r, who, connect.NewError(connect.CodeUnauthenticated, errors.New("a client certificate of this cluster is required")))
	case !known && !strings.HasPrefix(r.URL.Path, reflectionPath):
		refuseUnread(w, r, connect.NewError(connect.CodeUnimplemented, fmt.Errorf("there is no method %s", r.URL.Path)))
	case !known && who.Grant != Operator:
		i.refuse(w, r, who, connect.NewError(connect.CodePermissionDenied, Denied("role %s may not call %s", who.role(), r.URL.Path)))
	default:
		limitReading(w, who, known)
		i.next.ServeHTTP(w, r.WithContext(withCaller(r.Context(), who)))
	}
}

// notIdentified is the refusal of a caller of whom err says why nobody knows who it is.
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

// limitReading bounds how long a body may take, so that no sender of single bytes holds
// a connection. Reflection, which streams, is for operators.
func limitReading(w http.ResponseWriter, who Caller, known bool) {
	limit := bodyTime
	if who.Grant == nobody {
		limit = strangerBodyTime
	}
	if known {
		// Not every writer of tests can; those of net/http do.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(limit))
	}
}

func (i *identify) refuse(w http.ResponseWriter, r *http.Request, who Caller, refusal *connect.Error) {
	i.log.deny(r.Context(), who, r.URL.Path, refusal)
	refuseUnread(w, r, refusal)
}

// ending says that a connection outlives, or soon will, the certificate that it was
// opened with: TLS looks at it once.
func ending(r *http.Request, now time.Time) bool {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return false
	}
	leaf := r.TLS.PeerCertificates[0]
	return now.After(leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 6))
}

// callerOf names who asks, by certificate or by user token. Whoever is revoked is an
// error, as is a token that is not good: saying less would only puzzle its owner.
func (i *identify) callerOf(r *http.Request) (Caller, error) {
	who := Caller{Grant: nobody, remote: r.RemoteAddr}
	if r.TLS == nil {
		return who, nil
	}
	v, now := i.state.View(), time.Now()
	if len(r.TLS.PeerCertificates) == 0 {
		who, err := i.byToken(r.Context(), v, who, r.Header, now)
		if err == nil && who.Grant != nobody {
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
		return i.relayed(v, r, id, now)
	}
	if r.Header.Get(authorizationHeader) != "" {
		return who, errTwoIdentities
	}
	who.Identity, who.Grant = id, grantOf(id)
	return who, nil
}

func refuseUnread(w http.ResponseWriter, r *http.Request, refusal *connect.Error) {
	writer := connect.NewErrorWriter()
	if writer.IsSupported(r) {
		// The connection is all that could fail here, and then nobody listens.
		_ = writer.Write(w, r, refusal)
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

// How long a request's body may take to arrive. Long polls are shorter than the first:
// over HTTP/1.1 the end of reading ends them too.
const (
	bodyTime         = 90 * time.Second
	strangerBodyTime = 5 * time.Second
)
