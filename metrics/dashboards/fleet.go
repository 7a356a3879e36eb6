package dashboards

import (
	"fmt"

	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
)

func fleet() board {
	return board{file: "tarn.json", uid: "tarn", title: "tarn", name: "Fleet", rows: fleetRows, promotions: `share=~"$share"`,
		pickers: []*dashboard.QueryVariableBuilder{sharePicker().Multi(true).IncludeAll(true).AllValue(".*")}}
}

var fleetRows = []row{
	{"Is every share where it should be?", []panel{
		leadersCount("Shares not served, or by two", `count(max by (share) (tarn_share_served) == 0 or sum by (share) (max by (share, host) (tarn_share_primary)) > 1)`),
		leadersCount("Copies behind", `sum(max by (zone, reason) (tarn_replicas_behind))`),
		leadersCount("Replicas in error", `sum(max by (zone) (tarn_replicas{state="error"}))`),
		leadersCount("Hosts down", `count(max by (host) (tarn_host_up) == 0)`),
		leadersCount("Shares that wait for a decision", `count(max by (share) (tarn_share_unknown_replicas) > 0)`),
		leadersCount("Losses to acknowledge", `count(max by (share) (tarn_share_losses) > 0)`),
		figure{title: "Certificates that end", width: 3, colours: zeroIsGood,
			expr: `count(tarn_certificate_expiry_timestamp_seconds - time() < (tarn_certificate_expiry_timestamp_seconds - tarn_certificate_renewal_timestamp_seconds) / 2 and tarn_certificate_expiry_timestamp_seconds - time() < 30 * 86400) or vector(0)`},
		figure{title: "Leader known", width: 3, colours: zeroIsBad,
			expr: `max(tarn_raft_leader_known) or vector(0)`},
	}},
	{"What is wrong?", []panel{
		list{title: "Problems", help: "tarn check lists them, each with its next command.", width: 8, sortBy: "severity",
			columns: []column{{"severity", "Severity"}, {"kind", "Kind"}, {"Value", "Count"}},
			expr: `topk(100, max by (kind, severity) (tarn_problems) > 0 or ` + extraProblem("max("+noLeader+")", "critical", "no_leader") +
				` or ` + extraProblem(`max(tarn_shares_omitted) > 0`, "warning", "shares left out by metrics.max_shares") + `)`},
		list{title: "Alerts that fire", help: "tarn runbook ALERT says what to do.", width: 16, sortBy: "severity",
			columns: []column{{"severity", "Severity"}, {"alertname", "Alert"}, {"host", "Host"}, {"Value", "Count"}},
			expr:    `topk(100, count by (severity, alertname, host) (ALERTS{alertname=~"Tarn.+", alertstate="firing"}))`},
		list{title: "Zones", width: 7, ofLeader: true, sortBy: "zone", columns: []column{{"zone", "Zone"}, {"state", "State"}, {"Value", "Hosts down"}},
			expr: zonesThatAre(zoneDown, `max by (zone) (tarn_host_up) == 0`) + " or on (zone) " + zonesThatAre(zoneHurt, `min by (zone) (tarn_host_up) == 0`) +
				" or on (zone) " + zonesThatAre(zoneUp, `tarn_host_up`)},
		list{title: "Hosts that are down", width: 5, ofLeader: true, links: []string{"host"}, columns: []column{{"host", "Host"}, {"zone", "Zone"}},
			expr: `topk(100, max by (host, zone) (tarn_host_up) == 0)`},
		list{title: "Shares that are not served", width: 12, ofLeader: true, links: []string{"share", "host"}, columns: []column{{"share_name", "Share"}, {"host", "Host"}, {"zone", "Zone"}, {"project", "Project"}},
			expr: `topk(100, max by (share, share_name, project, host, zone) (share:tarn_names:info and on (share) tarn_share_served == 0))`},
		behind(`share=~"$share"`, "share", "host"),
	}},
	{"How far behind?", []panel{
		graph{title: "Lag", help: "Grows while an agent is silent.", unit: "s", width: 12, link: "share", lines: []lines{
			ofReplicas(`max by (share, replica) (tarn_replica_lag_seconds{share=~"$share"})`)}},
		graph{title: "Lag in bytes", unit: "bytes", width: 12, link: "share", lines: []lines{
			ofReplicas(`max by (share, replica) (tarn_replica_lag_bytes{share=~"$share"})`)}},
		graph{title: "Copies behind, by reason", width: 12, lines: []lines{
			{`sum by (reason) (max by (zone, reason) (tarn_replicas_behind))`, "{{reason}}"}}},
		graph{title: "States", width: 12, lines: []lines{
			{`sum by (state) (max by (zone, state) (tarn_replicas))`, "{{state}}"}}},
	}},
	{"Streams", []panel{
		graph{title: "Stream bytes per second", unit: "Bps", lines: []lines{
			ofProcesses(`sum by (instance, direction) (rate(tarn_transfer_bytes_total{share=~"$share"}[5m]))`, "{{direction}}")}},
		graph{title: "Time left of running streams", unit: "s", link: "share", lines: []lines{
			ofReplicas(`max by (replica) (tarn_transfer_expected_bytes{share=~"$share"} - tarn_transfer_done_bytes > 0) / (sum by (replica) (irate(tarn_transfer_bytes_total{direction="receive"}[5m])) > 0)`)}},
		graph{title: "Steps", unit: "ops", lines: []lines{
			{`sum by (kind, result) (rate(tarn_steps_total{share=~"$share"}[5m]))`, "{{kind}} {{result}}"}}},
		graph{title: "Step phases, 99th percentile", unit: "s", width: 12, lines: []lines{
			{`histogram_quantile(0.99, sum by (phase, le) (rate(tarn_step_phase_duration_seconds_bucket[5m])))`, "{{phase}}"}}},
		graph{title: "Step errors by class", unit: "ops", width: 12, lines: []lines{
			{`sum by (class) (rate(tarn_step_errors_total[5m]))`, "{{class}}"}}},
	}},
	{"Hosts and pools", []panel{
		graph{title: "Pool use", unit: "percentunit", link: "host", lines: []lines{
			{`1 - min by (host, pool) (tarn_pool_free_bytes) / max by (host, pool) (tarn_pool_size_bytes)`, "{{host}} {{pool}}"}}},
		graph{title: "Lease remaining", unit: "s", lowest: true, lines: []lines{
			ofProcesses(`tarn_lease_remaining_seconds`, "")}},
		graph{title: "Snapshots on hosts", lines: []lines{
			{`sum by (role) (tarn_snapshots{share=~"$share"})`, "{{role}}"}}},
	}},
	{"Control plane", []panel{
		graph{title: "Requests", unit: "reqps", lines: []lines{
			{`sum by (code) (rate(tarn_rpc_requests_total[5m]))`, "{{code}}"}}},
		graph{title: "Request time, 99th percentile", unit: "s", lines: []lines{
			{`histogram_quantile(0.99, sum by (procedure, le) (rate(tarn_rpc_request_duration_seconds_bucket[5m])))`, "{{procedure}}"}}},
		graph{title: "Raft commit, 99th percentile", unit: "s", lines: []lines{
			ofProcesses(`histogram_quantile(0.99, sum by (instance, le) (rate(tarn_raft_commit_duration_seconds_bucket[5m])))`, "")}},
		graph{title: "Raft index", lines: []lines{
			ofProcesses(`tarn_raft_applied_index`, "")}},
		graph{title: "Gossip members", lines: []lines{
			{`max by (state) (tarn_gossip_members)`, "{{state}}"}}},
		graph{title: "Resident memory", unit: "bytes", lines: []lines{
			ofProcesses(`process_resident_memory_bytes{job=~"tarn.*"}`, "{{job}}")}},
		graph{title: "How far the log reaches back", help: "A node that was away for longer needs a snapshot.", unit: "s", width: 12, lines: []lines{
			ofProcesses(`tarn_raft_oldest_log_age_seconds`, "")}},
		graph{title: "Free pages of the log's file", help: "The file never shrinks; every start reads all of it.", unit: "short", width: 12, lines: []lines{
			ofProcesses(`tarn_raft_log_free_pages`, "")}},
	}},
	{"What is kept", []panel{
		graph{title: "Age of the oldest snapshot under a policy", help: "tarn share retention --dry-run says why a snapshot stays.", unit: "s", link: "share", lines: []lines{
			ofReplicas(`time() - tarn_retention_oldest_timestamp_seconds{share=~"$share"}`)}},
		graph{title: "Snapshots that retention cannot remove", help: "Held, cloned or in use.", unit: "short", link: "share", lines: []lines{
			ofReplicas(`tarn_retention_overdue_snapshots{share=~"$share"}`)}},
		graph{title: "Divergent copies", help: "Bytes that only they use; tarn replica divergent list.", unit: "bytes", link: "share", lines: []lines{
			ofShares(`sum by (share) (tarn_diverged_preserved_bytes{share=~"$share"})`)}},
		graph{title: "Time whose writes the last failover lost, at most", help: untilAcknowledged, unit: "s", width: 12, link: "share", lines: []lines{
			ofShares(`max by (share) (tarn_failover_data_loss_bound_seconds{share=~"$share"})`)}},
		graph{title: "Time until certificates end", unit: "s", width: 12, lowest: true, lines: []lines{
			ofProcesses(`tarn_certificate_expiry_timestamp_seconds - time()`, "{{job}}")}},
	}},
}

// leadersCount is a count of faults that only the leader knows. Without one it is not 0.
func leadersCount(title, expr string) figure {
	return figure{title: title, width: 3, colours: zeroIsGood, words: map[string]string{"-1": "no leader"}, expr: expr + " or 0 * (max(tarn_raft_is_leader) == 1) or vector(-1)"}
}

const (
	zoneUp, zoneHurt, zoneDown = "all hosts are up", "some hosts are down", "the whole zone is down"

	untilAcknowledged = "It ends when the loss is acknowledged, or the former host returns without further writes."
)

// zonesThatAre counts the dead hosts of the zones that meet a condition, and gives them a state.
func zonesThatAre(state, condition string) string {
	return fmt.Sprintf(`label_replace(sum by (zone) (1 - max by (host, zone) (tarn_host_up)) and on (zone) %s, "state", %q, "", "")`, condition, state)
}

// extraProblem is a row of the table of problems that tarn_problems lacks.
func extraProblem(expr, severity, kind string) string {
	return fmt.Sprintf(`label_replace(label_replace(%s, "severity", %q, "", ""), "kind", %q, "", "")`, expr, severity, kind)
}
