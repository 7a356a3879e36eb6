package web

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// LinkLife is how long the link of NewLoopback stays valid if it is not used.
const LinkLife = 15 * time.Minute

// NewLoopback returns the pages for a listener on loopback, and the path and query of a link that
// logs in once. The session has the rights of api.
//
// Every user of the machine can connect to such a listener, and browsers send a host's cookies to all
// its ports. So the pages and their cookie have a random path, which only the link reveals.
func NewLoopback(api *client.Client) (h http.Handler, link string, err error) {
	s, err := newSite(prefix+rand.Text()+"/", api, http.Cookie{Name: "tarn"})
	if err != nil {
		return nil, "", err
	}
	s.identify = func(r *http.Request, _ session) (context.Context, *tarnv1.Permissions, error) {
		ctx, cancel := context.WithTimeout(r.Context(), nodePatience)
		defer cancel()
		who, err := api.Permissions.GetPermissions(ctx, &tarnv1.GetPermissionsRequest{})
		return r.Context(), who, err
	}
	s.askLogin = func(w http.ResponseWriter, _ *http.Request) {
		s.views.write(w, http.StatusForbidden, "login", "login", login{})
	}
	code, made, used := rand.Text(), time.Now(), new(atomic.Bool)
	s.mux.HandleFunc("GET /", s.askLogin)
	s.mux.HandleFunc("GET "+prefix+"login", func(w http.ResponseWriter, r *http.Request) {
		right := subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("code")), []byte(code)) == 1
		if !right || r.Method != http.MethodGet || time.Since(made) > LinkLife || used.Swap(true) {
			s.askLogin(w, r)
			return
		}
		s.sessions.begin(w, "", "")
		http.Redirect(w, r, s.base, http.StatusSeeOther)
	})
	return onlyLoopbackNames(s.handler()), prefix + "login?code=" + code, nil
}

// onlyLoopbackNames refuses requests for other host names, which a foreign site may have made resolve
// to loopback. It accepts any port, because an ssh tunnel may change it.
func onlyLoopbackNames(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch (&url.URL{Host: r.Host}).Hostname() {
		case "127.0.0.1", "::1", "localhost":
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "these pages answer only as 127.0.0.1 or localhost", http.StatusMisdirectedRequest)
		}
	})
}
