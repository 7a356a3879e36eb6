package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/controlplane/refs"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// patience is the timeout of a read. After it a page falls back on the state of any node.
	patience = 5 * time.Second
	// nodePatience is the timeout of a call that may have to try several nodes, or to ask hosts.
	nodePatience = 15 * time.Second
)

var errNoPage = connect.NewError(connect.CodeNotFound, errors.New("there is no such page"))

// visit is one request of a person who is logged in. Templates read its exported fields and methods.
type visit struct {
	*site
	w   http.ResponseWriter
	r   *http.Request
	ctx context.Context
	who *tarnv1.Permissions
	// status is nil if the policy hides it.
	status *tarnv1.ClusterStatus
	// previews is set on the page of an action.
	previews bool
	namer    *refs.Namer

	// Stale is set if no leader answers. The facts are then those of any node, and no state is known.
	Stale bool
	// AsOf is when the oldest of the page's facts was read.
	AsOf time.Time
	// Name is the name of the page's template, and Page its content.
	Name string
	Page any
}

// admit returns a handler that calls serve if the request has a session whose user may take action.
func (s *site) admit(action string, serve func(*visit)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := &visit{site: s, w: w, r: r, AsOf: time.Now()}
		found, ok := s.sessions.of(r)
		var err error
		if ok {
			v.ctx, v.who, err = s.identify(r, found)
		}
		if connect.CodeOf(err) == connect.CodeUnauthenticated {
			s.sessions.end(w, r)
			ok = false
		}
		switch {
		case !ok && v.isRefresh():
			w.Header().Set("HX-Refresh", "true")
			w.WriteHeader(http.StatusForbidden)
		case !ok:
			s.askLogin(w, r)
		case err != nil:
			v.fail(err)
		case action != "" && !v.May(action):
			v.fail(connect.NewError(connect.CodePermissionDenied, errors.New("the policy gives "+action+" to others")))
		default:
			serve(v)
		}
	}
}

// page returns the handler of a live page. load is called again with Stale set if the leader does
// not answer it.
func (s *site) page(name string, load func(*visit) (any, error)) func(*visit) {
	return func(v *visit) {
		if err := v.readStatus(); err != nil {
			v.fail(err)
			return
		}
		content, err := load(v)
		if leaderless(err) && !v.Stale {
			v.Stale = true
			content, err = load(v)
		}
		if err != nil {
			v.fail(err)
			return
		}
		v.show(http.StatusOK, name, content)
	}
}

// show writes a page, or only the content of its main element if the browser refreshes that.
func (v *visit) show(status int, name string, content any) {
	v.Name, v.Page = name, content
	part := "frame"
	if v.isRefresh() {
		part = "refresh"
	}
	v.views.write(v.w, status, name, part, v)
}

// failure is the content of the error page.
type failure struct {
	Tone        tone
	Title, Text string
}

func (v *visit) fail(err error) {
	f := failure{warning, http.StatusText(statusOf(err)), errorText(err)}
	if leaderless(err) {
		f.Tone, f.Title = critical, "The control plane does not answer"
	}
	v.show(statusOf(err), "error", f)
}

// Named returns a sentence or a command with names for its ids.
func (v *visit) Named(text string) string {
	if slices.ContainsFunc(refs.Actions, func(action string) bool { return !v.May(action) }) {
		return text
	}
	v.namer = cmp.Or(v.namer, refs.New(v.api))
	return v.namer.Sentence(v.ctx, text)
}

func (v *visit) isRefresh() bool { return v.r.Header.Get("HX-Request") != "" }

// User returns the person who is logged in, or nil if no node answers.
func (v *visit) User() *tarnv1.User { return v.who.GetUser() }

// May reports whether the policy allows an action. Pages ask before each call, because a refused call
// is written to the audit file.
func (v *visit) May(action string) bool {
	_, found := slices.BinarySearch(v.who.GetActions(), action)
	return found
}

// Offers reports whether a page shows the button for an action. Every action needs a leader.
func (v *visit) Offers(action string) bool { return !v.Stale && v.May(action) }

// AllProjects reports whether the lists have the records of all projects.
func (v *visit) AllProjects() bool { return v.May("cluster:list_all_projects") }

// Live returns the address from which the browser refreshes the page, or "" if it must not: a person
// confirms exactly the preview that they have read.
func (v *visit) Live() string {
	if v.r.Method != http.MethodGet || v.previews {
		return ""
	}
	return v.r.URL.RequestURI()
}

// Query returns a parameter of the page's address.
func (v *visit) Query(name string) string { return strings.TrimSpace(v.r.URL.Query().Get(name)) }

// With returns the page's query with one parameter changed.
func (v *visit) With(name, value string) string {
	q := v.r.URL.Query()
	q.Set(name, value)
	return "?" + q.Encode()
}

// Age returns the age of the page's facts in milliseconds.
func (v *visit) Age() int64 { return time.Since(v.AsOf).Milliseconds() }

func (v *visit) consistency() tarnv1.Consistency {
	if v.Stale {
		return tarnv1.Consistency_CONSISTENCY_STALE
	}
	return tarnv1.Consistency_CONSISTENCY_LINEARIZABLE
}

// byID returns the request for the record that the page's path names.
func (v *visit) byID() *tarnv1.GetRequest {
	return &tarnv1.GetRequest{Id: v.r.PathValue("id"), Consistency: v.consistency()}
}

// ask makes one read. Unless ctx has a deadline, it waits no longer than patience.
func ask[Req, Res any](ctx context.Context, method func(context.Context, Req) (Res, error), req Req) (Res, error) {
	if _, bounded := ctx.Deadline(); bounded {
		return method(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return method(ctx, req)
}

// patiently returns a method that is called through ask.
func patiently[Req, Res any](method func(context.Context, Req) (Res, error)) func(context.Context, Req) (Res, error) {
	return func(ctx context.Context, req Req) (Res, error) { return ask(ctx, method, req) }
}

// leaderless reports whether a call failed because no leader answered it in time.
func leaderless(err error) bool {
	_, follower := client.Detail[*tarnv1.NotLeader](err)
	code := connect.CodeOf(err)
	return follower || code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded
}

func errorText(err error) string {
	rpc, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return err.Error()
	}
	text := rpc.Message()
	for _, v := range client.Violations(err) {
		text = strings.Replace(text, v.GetField()+": "+v.GetRule(), display.Refusal(display.Words(v.GetField()), v.GetRule()), 1)
	}
	return text
}

// statusOf returns the HTTP status for the error of a call.
func statusOf(err error) int {
	if leaderless(err) {
		return http.StatusServiceUnavailable
	}
	switch connect.CodeOf(err) {
	case connect.CodeNotFound:
		return http.StatusNotFound
	case connect.CodeInvalidArgument:
		return http.StatusBadRequest
	case connect.CodePermissionDenied, connect.CodeUnauthenticated:
		return http.StatusForbidden
	case connect.CodeFailedPrecondition, connect.CodeAborted, connect.CodeAlreadyExists:
		return http.StatusConflict
	case connect.CodeResourceExhausted:
		return http.StatusTooManyRequests
	}
	return http.StatusInternalServerError
}
