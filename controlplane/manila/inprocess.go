package manila

import (
	"errors"
	"maps"
	"net/http"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/inprocess"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// services holds the in-process clients of the services of tarn.v1.
type services struct {
	types     tarnv1connect.ShareTypeServiceClient
	shares    tarnv1connect.ShareServiceClient
	replicas  tarnv1connect.ReplicaServiceClient
	snapshots tarnv1connect.SnapshotServiceClient
	rules     tarnv1connect.AccessRuleServiceClient
	locks     tarnv1connect.LockServiceClient
	networks  tarnv1connect.ShareNetworkServiceClient
	quotas    tarnv1connect.QuotaServiceClient
	messages  tarnv1connect.MessageServiceClient
	hosts     tarnv1connect.HostServiceClient
}

func newServices(api http.Handler) *services {
	const base = "http://tarn" // never resolved or dialled
	caller := inProcess{api}
	opts := connect.WithAcceptCompression("gzip", nil, nil)
	return &services{
		types:     tarnv1connect.NewShareTypeServiceClient(caller, base, opts),
		shares:    tarnv1connect.NewShareServiceClient(caller, base, opts),
		replicas:  tarnv1connect.NewReplicaServiceClient(caller, base, opts),
		snapshots: tarnv1connect.NewSnapshotServiceClient(caller, base, opts),
		rules:     tarnv1connect.NewAccessRuleServiceClient(caller, base, opts),
		locks:     tarnv1connect.NewLockServiceClient(caller, base, opts),
		networks:  tarnv1connect.NewShareNetworkServiceClient(caller, base, opts),
		quotas:    tarnv1connect.NewQuotaServiceClient(caller, base, opts),
		messages:  tarnv1connect.NewMessageServiceClient(caller, base, opts),
		hosts:     tarnv1connect.NewHostServiceClient(caller, base, opts),
	}
}

// inProcess passes requests to a handler of this process, with the identity of the Manila call in
// their context.
type inProcess struct{ api http.Handler }

// Do implements connect.HTTPClient.
func (p inProcess) Do(req *http.Request) (*http.Response, error) {
	c, ok := req.Context().Value(callKey{}).(*call)
	if !ok {
		return nil, errors.New("a request of nobody")
	}
	maps.Copy(req.Header, c.identity)
	req.Header["Tarn-Request-Id"] = []string{c.id}
	if c.project != "" {
		req.Header.Set(client.ProjectHeader, c.project)
	}
	out := inprocess.Do(p.api, c.r, req)
	if out.Header.Get("Connection") == "close" {
		c.w.Header().Set("Connection", "close")
	}
	return out, nil
}

// identityOf returns the headers for tarn.v1 that carry the token and the audit reason of r.
func identityOf(r *http.Request) http.Header {
	h := http.Header{}
	if token := r.Header.Get("X-Auth-Token"); token != "" {
		h["Authorization"] = []string{"Bearer " + token}
	} else if given := r.Header["Authorization"]; given != nil {
		h["Authorization"] = given
	}
	if why := r.Header[client.ReasonHeader]; why != nil {
		h[client.ReasonHeader] = why
	}
	return h
}
