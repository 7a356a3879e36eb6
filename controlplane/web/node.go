package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"path"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/inprocess"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// maxLogin is the size limit of the login form in bytes.
const maxLogin = 16 << 10

// Config holds the dependencies of a node's pages. All fields are required.
type Config struct {
	// API serves the services of tarn.v1, including their checks.
	API http.Handler
	// Guess counts a login attempt from a remote address, and refuses it if there were too many wrong
	// ones. The caller calls right if the token is valid.
	Guess func(remote string) (right func(), wait int, err error)
}

// node is the site on a control-plane node, where people log in with a user token.
type node struct {
	*site
	Config
}

// NewNode returns the handler for a control-plane node's paths for which Handles is true. Serve it
// over TLS.
func NewNode(cfg Config) (http.Handler, error) {
	s, err := newSite(prefix, client.Over(inProcess{cfg.API}, connect.WithInterceptors(connect.UnaryInterceptorFunc(keepLocal))),
		http.Cookie{Name: "__Secure-tarn", Secure: true})
	if err != nil {
		return nil, err
	}
	n := &node{s, cfg}
	s.identify = n.identify
	s.askLogin = func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, prefix+"login?"+url.Values{"next": {r.URL.RequestURI()}}.Encode(), http.StatusSeeOther)
	}
	s.mux.HandleFunc("GET "+prefix+"login", func(w http.ResponseWriter, r *http.Request) { n.showLogin(w, r, http.StatusOK, "") })
	s.mux.HandleFunc("POST "+prefix+"login", n.logIn)
	return s.handler(), nil
}

// login is the content of the page for people without a session.
type login struct {
	// Form is false if only the link of `tarn ui` logs in.
	Form          bool
	Next, Refusal string
}

func (n *node) showLogin(w http.ResponseWriter, r *http.Request, status int, refusal string) {
	n.views.write(w, status, "login", "login", login{Form: true, Next: r.FormValue("next"), Refusal: refusal})
}

func (n *node) logIn(w http.ResponseWriter, r *http.Request) {
	if !readForm(w, r, maxLogin) {
		return
	}
	right, _, err := n.Guess(r.RemoteAddr)
	if err != nil {
		n.showLogin(w, r, http.StatusTooManyRequests, err.Error())
		return
	}
	token := strings.TrimSpace(r.PostFormValue("token"))
	_, who, err := n.identify(r, session{token: token})
	if err != nil {
		n.showLogin(w, r, statusOf(err), errorText(err))
		return
	}
	right()
	n.sessions.begin(w, who.GetUser().GetId(), token)
	http.Redirect(w, r, ownPage(r.FormValue("next")), http.StatusSeeOther)
}

// ownPage returns target if it is the address of one of the pages, and else that of the overview.
func ownPage(target string) string {
	u, err := url.ParseRequestURI(target)
	if err != nil || !strings.HasPrefix(target, prefix) || !Handles(path.Clean(u.Path)) {
		return prefix
	}
	return u.RequestURI()
}

// identify checks the token on this node, so that it works without a leader. It asks the leader only
// about a token that this node does not accept.
func (n *node) identify(r *http.Request, s session) (context.Context, *tarnv1.Permissions, error) {
	ctx := context.WithValue(r.Context(), callerKey{}, caller{r, s.token})
	who, err := ask(context.WithValue(ctx, localKey{}, true), n.api.Permissions.GetPermissions, &tarnv1.GetPermissionsRequest{})
	if leaderless(err) {
		who, err = ask(ctx, n.api.Permissions.GetPermissions, &tarnv1.GetPermissionsRequest{})
	}
	if leaderless(err) {
		err = connect.NewError(connect.CodeUnavailable, errors.New("this node does not accept the token, and no leader answers that could know it"))
	}
	return ctx, who, err
}

type (
	callerKey struct{}
	// localKey marks the context of a call that must not be relayed to the leader.
	localKey struct{}
)

// caller is a browser's request, and the token of its session.
type caller struct {
	r     *http.Request
	token string
}

// keepLocal is an interceptor that keeps a node from relaying the calls that it can answer itself. A
// relayed call would wait for a leader that has lost power.
func keepLocal(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		read, _ := req.Any().(interface{ GetConsistency() tarnv1.Consistency })
		stale := read != nil && read.GetConsistency() == tarnv1.Consistency_CONSISTENCY_STALE
		if stale || ctx.Value(localKey{}) != nil || req.Spec().Procedure == tarnv1connect.MessageServiceListEventsProcedure {
			req.Header().Set(client.DirectHeader, "yes")
		}
		return next(ctx, req)
	}
}

// inProcess passes requests to a handler of this process, on behalf of the caller in their context.
type inProcess struct{ api http.Handler }

// Do implements connect.HTTPClient.
func (p inProcess) Do(req *http.Request) (*http.Response, error) {
	c, ok := req.Context().Value(callerKey{}).(caller)
	if !ok || c.r.TLS == nil {
		return nil, errors.New("a call needs a browser's request over TLS")
	}
	// Only the token counts, also if the browser has presented a certificate.
	state := *c.r.TLS
	state.PeerCertificates = nil
	req.Header.Set("Authorization", "Bearer "+c.token)
	return inprocess.Do(p.api, &http.Request{TLS: &state, RemoteAddr: c.r.RemoteAddr}, req), nil
}
