# A Prometheus that has several clusters, labels of its own, or no leader to ask.
rule_files: [tarn.rules.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster hides no alert of another
    interval: 1m
    input_series:
      - {series: 'tarn_raft_leader_known{cluster="well",instance="a"}', values: '1x10'}
      - {series: 'tarn_raft_term{cluster="well",instance="a"}', values: '9x10'}
      - {series: 'tarn_raft_is_leader{cluster="well",instance="a"}', values: '1x10'}
      - {series: 'tarn_host_up{cluster="well",host="s1",zone="z"}', values: '1x10'}
      - {series: 'tarn_raft_leader_known{cluster="ill",instance="b"}', values: '1x10'}
      - {series: 'tarn_raft_term{cluster="ill",instance="b"}', values: '2x10'}
      - {series: 'tarn_raft_is_leader{cluster="ill",instance="b"}', values: '1x10'}
      - {series: 'tarn_host_up{cluster="ill",host="s1",zone="z"}', values: '0x10'}
      - {series: 'tarn_share_primary{cluster="ill",instance="b",share="s",host="s1"}', values: '1x10'}
      - {series: 'tarn_share_primary{cluster="ill",instance="b",share="s",host="s2"}', values: '1x10'}
      - {series: 'tarn_raft_leader_known{cluster="leaderless",instance="c"}', values: '0x10'}
      - {series: 'up{cluster="dark",job="tarn-controlplane",instance="d"}', values: '0x10'}
      - {series: 'up{job="tarn-node-exporter",instance="e"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (cluster, alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{cluster="ill",alertname="TarnHostDown"}', value: 1}
          - {labels: '{cluster="ill",alertname="TarnTwoPrimaries"}', value: 1}
          - {labels: '{cluster="leaderless",alertname="TarnNoLeader"}', value: 1}
          - {labels: '{cluster="dark",alertname="TarnNoLeader"}', value: 1}
          - {labels: '{cluster="dark",alertname="TarnProcessDown"}', value: 1}

  - name: a host stays down while its cluster has no leader, until the cluster is taken out of Prometheus
    interval: 1m
    input_series:
      - {series: 'tarn_host_up{cluster="well",host="s1",zone="z"}', values: '1x20'}
      - {series: 'tarn_host_up{cluster="ill",host="s1",zone="z"}', values: '0 0 stale'}
      - {series: 'up{cluster="ill",job="tarn-controlplane",instance="b"}', values: '1x10 stale'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="TarnHostDown"})
        eval_time: 10m
        exp_samples: [{labels: '{cluster="ill"}', value: 1}]
    alert_rule_test:
      - {eval_time: 20m, alertname: TarnHostDown}

  - name: one of two servers dies; then only its node is down
    interval: 1m
    input_series:
      - {series: 'tarn_host_up{host="s1",zone="s1"}', values: '1 1 stale'}
      - {series: 'tarn_share_info{share="a",name="web",project="p",primary_host="s1",zone="s1"}', values: '1 1 stale'}
      - {series: 'tarn_share_info{share="b",name="mail",project="p",primary_host="s2",zone="s2"}', values: '1 1 stale'}
      - {series: 'tarn_process_info{instance="node1",host="s1"}', values: '1 1 stale'}
      - {series: 'tarn_process_info{instance="agent1",host="s1"}', values: '1 1 stale _x5 1x5'}
      - {series: 'tarn_zfs_capability{instance="agent1",host="s1"}', values: '1 1 stale _x5 1x5'}
      - {series: 'up{job="tarn-controlplane",instance="node1"}', values: '1 1 0x12'}
      - {series: 'up{job="tarn-agent",instance="agent1"}', values: '1 1 0x5 1x5'}
    alert_rule_test:
      - {eval_time: 3m, alertname: TarnShareHostSilent}
      - eval_time: 5m
        alertname: TarnShareHostSilent
        exp_alerts:
          - exp_labels: {severity: critical, share: a, share_name: web, project: p, host: s1, primary_host: s1, zone: s1}
            exp_annotations:
              runbook: tarn runbook TarnShareHostSilent
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsharehostsilent
              summary: Share web is probably down with its host s1
              description: Prometheus does not reach that host, and nothing fails over without a leader. `tarn status` on another server names the next command.
      - {eval_time: 10m, alertname: TarnShareHostSilent}

  - name: a label of the target has replaced one of tarn
    interval: 1m
    input_series:
      - {series: 'tarn_process_info{host="rack7",exported_host="s1"}', values: '1x3'}
    alert_rule_test:
      - eval_time: 1m
        alertname: TarnLabelsRenamed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook: tarn runbook TarnLabelsRenamed
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnlabelsrenamed
              summary: Labels of the targets have replaced those of tarn
              description: "Other alerts now stay silent, or name the wrong host. Add `honor_labels: true` to tarn's job in prometheus.yml."
