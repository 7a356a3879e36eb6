package api

import (
	"encoding/json"
	"net/http"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/inprocess"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// targetGroup is one element of the list that Prometheus expects. The format and the rules are in
// https://prometheus.io/docs/prometheus/latest/http_sd/: the answer is the whole list, with status 200
// and the type application/json. After any other status Prometheus keeps its last list.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// serveDiscovery answers Prometheus' HTTP service discovery. It calls ListScrapeTargets on the caller's
// behalf; services must include the gate's checks. The query's parameter cluster becomes a label.
func serveDiscovery(w http.ResponseWriter, r *http.Request, services http.Handler) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, client.DiscoveryPath+" takes GET only", http.StatusMethodNotAllowed)
		return
	}
	header := http.Header{"Authorization": r.Header.Values("Authorization")}
	api := tarnv1connect.NewMonitoringServiceClient(&http.Client{Transport: inprocess.Transport(r, header, services)}, "http://tarn")
	answer, err := api.ListScrapeTargets(r.Context(), &tarnv1.ListScrapeTargetsRequest{})
	// Writing fails only if the connection is broken, and then the client cannot be told.
	if err != nil {
		_ = connect.NewErrorWriter().Write(w, r, err)
		return
	}
	groups := []targetGroup{}
	for _, t := range answer.GetTargets() {
		// Prometheus ignores empty labels, and drops those that begin with __ after relabeling.
		labels := map[string]string{"job": t.GetJob(), "remedy": t.GetRemedy(), "__meta_tarn_name": t.GetName(), "__meta_tarn_zone": t.GetAvailabilityZone()}
		if cluster := r.URL.Query().Get("cluster"); cluster != "" {
			labels["cluster"] = cluster
		}
		groups = append(groups, targetGroup{[]string{t.GetAddress()}, labels})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(groups)
}
