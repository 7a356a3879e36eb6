// Package metrics defines and serves all of tarn's Prometheus metrics.
//
// It hides registries, label order, buckets and the HTTP handler. Counters and histograms are fields
// of ControlPlane, Agent and RPC. Gauges of the current state (lag, replica states, pools, leases) are
// computed at each scrape from plain values, so that a removed share leaves no series behind.
//
// The package imports only client_golang and go-metrics, whose global sink the Raft and gossip
// libraries write to. Metrics use base units, _total on counters, and bounded labels: never a
// snapshot, GUID, dataset or error text. Tests check that the alert rules and the dashboards use only
// registered names, and generate docs/reference/metrics.md.
package metrics
