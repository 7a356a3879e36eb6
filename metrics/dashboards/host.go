package dashboards

import "github.com/grafana/grafana-foundation-sdk/go/dashboard"

func host() board {
	return board{file: "host.json", uid: "tarn-host", title: "tarn: host", name: "Host", rows: hostRows, promotions: `host="$host"`,
		pickers: []*dashboard.QueryVariableBuilder{
			picker("host", "Host", `label_values(host:tarn_names:info{cluster="$cluster"}, host)`),
			picker("instance", "Agent", `label_values(tarn_zfs_capability{cluster="$cluster", host="$host"}, instance)`).Hide(dashboard.VariableHideHideVariable),
		}}
}

var hostRows = []row{
	{"Is the host well?", []panel{
		figure{title: "Reports to the leader", colours: zeroIsBad, words: map[string]string{"0": "no", "1": "yes"},
			expr: `max(tarn_host_up{host="$host"})`},
		figure{title: "Pools", colours: zeroIsBad, words: map[string]string{"0": "not healthy", "1": "healthy"},
			expr: `min(tarn_pool_healthy{host="$host"})`},
		figure{title: "Fence", colours: zeroIsGood, words: map[string]string{"0": "as configured", "1": "degraded"},
			expr: `max(tarn_host_fence_degraded{host="$host"})`},
		figure{title: "Replicas",
			expr: `max(tarn_host_replicas{host="$host"})`},
		figure{title: "Certificate ends in", unit: "s",
			expr: `min(tarn_certificate_expiry_timestamp_seconds{instance="$instance"}) - time()`},
		figure{title: "Version", legend: "{{version}}",
			expr: `max by (version) (tarn_build_info{instance="$instance"})`},
		behind(`host="$host"`, "share"),
	}},
	{"Replicas", []panel{
		list{title: "Replicas on this host", width: 12, ofLeader: true, links: []string{"share"}, columns: []column{{"ref", "Replica"}, {"state", "State"}},
			expr: `max by (replica, state) (tarn_replica_state == 1) * on (replica) group_left (ref, share) topk by (replica) (1, tarn_replica_info{host="$host"})`},
		graph{title: "Worst lag by RPO", help: "The 20 copies on this host that are furthest behind.", unit: "percentunit", width: 12, link: "share", lines: []lines{
			{`max by (replica) (replica:tarn_lag_to_rpo:ratio) * on (replica) group_left (ref, share) topk by (replica) (1, tarn_replica_info{host="$host"})`, "{{ref}}"}}},
	}},
	{"Pools", []panel{
		graph{title: "Pool use", unit: "percentunit", lines: []lines{
			{`1 - min by (pool) (tarn_pool_free_bytes{host="$host"}) / max by (pool) (tarn_pool_size_bytes{host="$host"})`, "{{pool}}"}}},
		graph{title: "Free space", unit: "bytes", lowest: true, lines: []lines{
			{`min by (pool) (tarn_pool_free_bytes{host="$host"})`, "{{pool}}"},
			{`max by (pool) (tarn_pool_reserved_bytes{host="$host"})`, "reserve of {{pool}}"}}},
		graph{title: "Space of history and divergent copies", unit: "bytes", lines: []lines{
			{`sum(tarn_history_bytes{instance="$instance"})`, "history"},
			{`sum(tarn_diverged_preserved_bytes{instance="$instance"})`, "divergent copies"}}},
	}},
	{"Streams and storage", []panel{
		graph{title: "Stream bytes per second", unit: "Bps", lines: []lines{
			{`sum by (direction) (rate(tarn_transfer_bytes_total{instance="$instance"}[5m]))`, "{{direction}}"}}},
		graph{title: "Steps", unit: "ops", lines: []lines{
			{`sum by (kind, result) (rate(tarn_steps_total{instance="$instance"}[5m]))`, "{{kind}} {{result}}"}}},
		graph{title: "Storage operations, 99th percentile", unit: "s", lines: []lines{
			{`histogram_quantile(0.99, sum by (op, le) (rate(tarn_zfs_command_duration_seconds_bucket{instance="$instance"}[5m])))`, "{{op}}"}}},
	}},
	{"Agent", []panel{
		graph{title: "Lease and contact with the control plane", unit: "s", lines: []lines{
			{`tarn_lease_remaining_seconds{instance="$instance"}`, "lease remaining"},
			{`tarn_control_contact_age_seconds{instance="$instance"}`, "since the last answer"}}},
		graph{title: "Processor time", unit: "percentunit", lines: []lines{
			{`rate(process_cpu_seconds_total{instance="$instance"}[5m])`, "agent"}}},
		graph{title: "Resident memory", unit: "bytes", lines: []lines{
			{`process_resident_memory_bytes{instance="$instance"}`, "agent"}}},
	}},
}
