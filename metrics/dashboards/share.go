package dashboards

import "github.com/grafana/grafana-foundation-sdk/go/dashboard"

func share() board {
	return board{file: "share.json", uid: "tarn-share", title: "tarn: share", name: "Share", rows: shareRows, promotions: `share="$share"`,
		pickers: []*dashboard.QueryVariableBuilder{sharePicker()}}
}

var shareRows = []row{
	{"Is the share served and copied?", []panel{
		figure{title: "Served", help: "Unknown during a promotion, and while no node leads.", colours: zeroIsBad, words: map[string]string{"0": "no", "1": "yes"},
			expr: `max(tarn_share_served{share="$share"})`},
		figure{title: "Active on", legend: "{{primary_host}}", link: "primary_host",
			expr: `max by (primary_host) (tarn_share_info{share="$share"})`},
		figure{title: "Worst lag by RPO", help: "Unknown while the share has no complete copy.", unit: "percentunit", colours: zeroIsGood,
			expr: `max(replica:tarn_lag_to_rpo:ratio{share="$share"})`},
		figure{title: "Copies in sync", colours: zeroIsBad,
			expr: `sum(max by (replica) (tarn_replica_state{share="$share", state="in_sync"}))`},
		figure{title: "Losses to acknowledge", colours: zeroIsGood,
			expr: `max(tarn_share_losses{share="$share"}) or 0 * max(tarn_share_info{share="$share"})`},
		figure{title: "Epoch", help: "Rises with each promotion.",
			expr: `max(tarn_share_epoch{share="$share"})`},
		behind(`share="$share"`, "host"),
	}},
	{"How far behind?", []panel{
		graph{title: "Lag", help: "Grows while an agent is silent. A gap is an unknown lag.", unit: "s", width: 12, link: "host", lines: []lines{
			ofReplicas(`max by (replica) (tarn_replica_lag_seconds{share="$share"})`),
			{`max(tarn_replica_rpo_target_seconds{share="$share"})`, "RPO"}}},
		graph{title: "Lag in bytes", unit: "bytes", width: 12, link: "host", lines: []lines{
			ofReplicas(`max by (replica) (tarn_replica_lag_bytes{share="$share"})`)}},
	}},
	{"Replicas and promotions", []panel{
		list{title: "Replicas", width: 8, ofLeader: true, links: []string{"host"}, columns: []column{{"ref", "Replica"}, {"host", "Host"}, {"state", "State"}},
			expr: `max by (replica, state) (tarn_replica_state{share="$share"} == 1) * on (replica) group_left (ref, host) topk by (replica) (1, tarn_replica_info{share="$share"})`},
		graph{title: "Host that takes writes", unit: "none", link: "host", lines: []lines{
			{`max by (host) (tarn_share_primary{share="$share"})`, "{{host}}"}}},
		graph{title: "Time whose writes the last failover lost, at most", help: untilAcknowledged, unit: "s", lines: []lines{
			{`max(tarn_failover_data_loss_bound_seconds{share="$share"}) or 0 * max(tarn_share_info{share="$share"})`, "lost"}}},
	}},
	{"Streams", []panel{
		graph{title: "Received bytes per second", unit: "Bps", link: "host", lines: []lines{
			ofReplicas(`sum by (replica) (rate(tarn_transfer_bytes_total{share="$share", direction="receive"}[5m]))`)}},
		graph{title: "Bytes left of running streams", unit: "bytes", link: "host", lines: []lines{
			ofReplicas(`max by (replica) (clamp_min(tarn_transfer_expected_bytes{share="$share"} - tarn_transfer_done_bytes{share="$share"}, 0) or 0 * tarn_transfer_active{share="$share"})`)}},
		graph{title: "Failed steps in a row", unit: "none", link: "host", lines: []lines{
			ofReplicas(`max by (replica) (tarn_replica_consecutive_failures{share="$share"})`)}},
	}},
	{"What is kept", []panel{
		graph{title: "How far the history reaches back", unit: "s", link: "host", lines: []lines{
			ofReplicas(`(time() - min by (replica) (tarn_oldest_snapshot_timestamp_seconds{share="$share"}))`)}},
		graph{title: "Space of the history", unit: "bytes", link: "host", lines: []lines{
			ofReplicas(`max by (replica) (tarn_history_bytes{share="$share"})`)}},
		graph{title: "Space of divergent copies", unit: "bytes", lines: []lines{
			{`sum(tarn_diverged_preserved_bytes{share="$share"})`, "kept aside"}}},
	}},
}
