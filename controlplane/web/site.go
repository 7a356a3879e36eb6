package web

import (
	"context"
	"net/http"
	"strings"
	"time"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// prefix begins the path of every page.
	prefix = "/ui/"
	// contentPolicy allows the site's own files and nothing else: no inline script or style, no eval.
	contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
	// maxForm is the size limit of a form in bytes. A failover's form has a consent for each share.
	maxForm = 4 << 20
	// formTime is the timeout for reading a form.
	formTime = 10 * time.Second
)

// Handles reports whether path belongs to the pages.
func Handles(path string) bool { return strings.HasPrefix(path+"/", prefix) }

// site is the part of the pages that does not depend on the way in.
type site struct {
	// base is the path of the overview, and begins the paths of the other pages.
	base     string
	api      *client.Client
	mux      *http.ServeMux
	views    *views
	sessions *sessions
	// identify returns the context for API calls on behalf of a session, and its user's permissions.
	identify func(*http.Request, session) (context.Context, *tarnv1.Permissions, error)
	// askLogin answers a request that has no valid session.
	askLogin http.HandlerFunc

	statuses    memo[*health]
	inventories memo[*inventory]
	onHosts     memo[[]*replicaRow]
	events      memo[[]eventRow]
}

// newSite returns a site without identify and askLogin. Its sessions use a cookie with the name and
// the flag Secure of the given one.
func newSite(base string, api *client.Client, cookie http.Cookie) (*site, error) {
	v, err := newViews(base)
	if err != nil {
		return nil, err
	}
	cookie.Path, cookie.HttpOnly, cookie.SameSite = base, true, http.SameSiteLaxMode
	s := &site{base: base, api: api, mux: http.NewServeMux(), views: v, sessions: &sessions{cookie: cookie}}
	s.mux.Handle("GET "+prefix+"static/{version}/{file...}", v.static)
	s.mux.HandleFunc("POST "+base+"logout", s.logOut)

	s.get("{$}", "", s.page("overview", loadOverview))
	s.get("shares/{id}", "share:show", s.page("share", loadShare))
	s.get("shares/{id}/history", "share:show_history", s.serveHistory)
	s.get("shares/{id}/lag", "share:show", s.serveLag)
	s.get("replicas/{id}", "share_replica:show", redirectToShare)
	s.get("hosts/{id}", "host:show", s.page("host", loadHost))
	s.get("events", "event:list", s.page("events", loadEvents))
	s.get("audit", "audit:list", s.page("audit", loadAudit))
	s.get("", "", func(v *visit) { v.fail(errNoPage) })

	s.action("shares/{id}/promote", actPromote, previewPromote, promote)
	s.action("shares/{id}/resync", actResync, previewResync, resync)
	s.action("shares/{id}/snapshot", actSnapshot, previewSnapshot, snapshot)
	s.action("shares/{id}/revert", actRevert, previewRevert, revert)
	s.action("hosts/{id}/drain", actDrain, previewDrain, drain)
	s.action("hosts/{id}/failover", actFailover, previewFailover, failOver)
	return s, nil
}

// get adds a route for people whom the policy allows action. An empty action admits every user.
func (s *site) get(path, action string, serve func(*visit)) {
	s.mux.HandleFunc("GET "+s.base+path, s.admit(action, serve))
}

// handler returns the routes behind the protections that every response needs.
func (s *site) handler() http.Handler {
	guarded := http.NewCrossOriginProtection().Handler(s.mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentPolicy)
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		guarded.ServeHTTP(w, r)
	})
}

// readForm parses the form of a POST request, which may have limit bytes. If that fails, it answers
// the request and returns false.
func readForm(w http.ResponseWriter, r *http.Request, limit int64) bool {
	// The errors are ignored: only a ResponseWriter without a connection lacks deadlines.
	conn := http.NewResponseController(w)
	_ = conn.SetReadDeadline(time.Now().Add(formTime))
	r.Body = http.MaxBytesReader(w, r.Body, limit)
	if err := r.ParseForm(); err != nil {
		http.Error(w, "the form cannot be read: "+err.Error(), http.StatusBadRequest)
		return false
	}
	if r.ProtoMajor == 1 { // there the deadline would also cancel the request
		_ = conn.SetReadDeadline(time.Time{})
	}
	return true
}

func (s *site) logOut(w http.ResponseWriter, r *http.Request) {
	s.sessions.end(w, r)
	http.Redirect(w, r, s.base, http.StatusSeeOther)
}
