package api

import (
	"net/http"
	"strings"

	"tarn/controlplane/client"
	"tarn/controlplane/gate"
	"tarn/controlplane/identityv3"
	"tarn/controlplane/manila"
	"tarn/controlplane/web"
)

// withOtherAPIs returns a handler that routes by path to the Identity API, Manila's API, the pages, the
// event streams, Prometheus' discovery, or services. The others call services on behalf of their callers.
func withOtherAPIs(g *gate.Gate, state gate.State, services http.Handler) (http.Handler, error) {
	pages, err := web.NewNode(web.Config{API: services, Guess: g.Guess})
	if err != nil {
		return nil, err
	}
	watching, watcher := newWatcher(state, services)
	login := identityv3.New(identityv3.Config{API: services, Guess: g.Guess})
	shares := manila.New(manila.Config{API: services, Caller: func(r *http.Request) (manila.Caller, error) {
		who, err := g.Authenticate(r)
		return manila.Caller{User: who.Identity.ID, KeystoneID: who.KeystoneID, Project: who.Project, Operator: who.IsOperator(), AllProjects: g.SeesAllProjects(who)}, err
	}})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case identityv3.Handles(r.URL.Path):
			login.ServeHTTP(w, r)
		case manila.Handles(r.URL.Path):
			shares.ServeHTTP(w, r)
		case web.Handles(r.URL.Path):
			pages.ServeHTTP(w, r)
		case strings.HasPrefix(r.URL.Path, watching):
			watcher.ServeHTTP(w, r)
		case r.URL.Path == client.DiscoveryPath:
			serveDiscovery(w, r, services)
		default:
			services.ServeHTTP(w, r)
		}
	}), nil
}
