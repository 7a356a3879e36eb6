rule_files: [tarn.rules.yml]
evaluation_interval: 15s
tests:
  - name: lag beyond the RPO warns, then becomes critical; a replica within it does not
    interval: 15s
    input_series:
      - {series: 'tarn_replica_lag_seconds{share="s",replica="late",instance="a"}', values: '0+15x40'}
      - {series: 'tarn_replica_rpo_target_seconds{share="s",replica="late",instance="a"}', values: '60x40'}
      - {series: 'tarn_replica_lag_seconds{share="s",replica="fine",instance="a"}', values: '30x40'}
      - {series: 'tarn_replica_rpo_target_seconds{share="s",replica="fine",instance="a"}', values: '60x40'}
    promql_expr_test:
      - expr: replica:tarn_lag_to_rpo:ratio{replica="fine"}
        eval_time: 5m
        exp_samples: [{labels: 'replica:tarn_lag_to_rpo:ratio{share="s",replica="fine"}', value: 0.5}]
    alert_rule_test:
      - {eval_time: 1m, alertname: TarnReplicaLagging}
      - eval_time: 4m
        alertname: TarnReplicaLagging
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: late}
            exp_annotations:
              runbook: tarn runbook TarnReplicaLagging
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicalagging
              summary: Replica late is behind its RPO
              description: Replica late of share s lags 4.0 times its RPO. `tarn replica show late` says what it waits for.
      - {eval_time: 4m, alertname: TarnRPOMissed}
      - eval_time: 6m
        alertname: TarnRPOMissed
        exp_alerts:
          - exp_labels: {severity: critical, share: s, replica: late}
            exp_annotations:
              runbook: tarn runbook TarnRPOMissed
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnrpomissed
              summary: RPO of share s is missed by far
              description: Losing the active replica of share s now would lose 6.0 times what its type promises. `tarn replica show late` says what its copy waits for.

  - name: a writable share that heals for long warns, and has neither lost writes nor a missing primary
    interval: 15s
    input_series:
      - {series: 'tarn_share_info{share="s",name="web",policy="writable",instance="a"}', values: '1x40'}
      - {series: 'tarn_share_served{share="s",instance="a"}', values: '1x40'}
      - {series: 'tarn_share_primary{share="s",host="dead",instance="a"}', values: '0x40'}
      - {series: 'tarn_replica_lag_seconds{share="s",replica="late",instance="a"}', values: '0+15x40'}
      - {series: 'tarn_replica_rpo_target_seconds{share="s",replica="late",instance="a"}', values: '60x40'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{share="s"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="TarnReplicaLagging"}', value: 1}]

  - name: one primary is quiet, two are critical at once, none after a minute
    interval: 15s
    input_series:
      - {series: 'tarn_share_primary{share="one",host="h1",instance="a"}', values: '1x20'}
      - {series: 'tarn_share_primary{share="one",host="h1",instance="b"}', values: '1x20'}
      - {series: 'tarn_share_primary{share="two",host="h1",instance="a"}', values: '1x20'}
      - {series: 'tarn_share_primary{share="two",host="h2",instance="a"}', values: '1x20'}
      - {series: 'tarn_share_primary{share="none",host="h1",instance="a"}', values: '0x20'}
      # The leader before was lost with the host of share moved; its last scrape is still there.
      - {series: 'tarn_share_primary{share="moved",host="h1",instance="b"}', values: '1x20'}
      - {series: 'tarn_share_primary{share="moved",host="h2",instance="a"}', values: '1x20'}
      - {series: 'tarn_raft_is_leader{instance="a"}', values: '1x20'}
      - {series: 'tarn_raft_term{instance="a"}', values: '6x20'}
      - {series: 'tarn_raft_is_leader{instance="b"}', values: '1x20'}
      - {series: 'tarn_raft_term{instance="b"}', values: '5x20'}
    alert_rule_test:
      - eval_time: 15s
        alertname: TarnTwoPrimaries
        exp_alerts:
          - exp_labels: {severity: critical, share: two}
            exp_annotations:
              runbook: tarn runbook TarnTwoPrimaries
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntwoprimaries
              summary: Share two is writable on 2 hosts
              description: The first law is broken. Stop clients of all but the active replica, which `tarn share show two` names, and report a bug.
      - {eval_time: 1m30s, alertname: TarnNoPrimary}
      - eval_time: 3m
        alertname: TarnNoPrimary
        exp_alerts:
          - exp_labels: {severity: critical, share: none}
            exp_annotations:
              runbook: tarn runbook TarnNoPrimary
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnnoprimary
              summary: Nobody accepts writes for share none
              description: The active replica's host is down or suspended, or a promotion is stuck. `tarn share show none` says what it waits for.

  - name: a share that is not served is critical after half a minute, and told once
    interval: 15s
    input_series:
      - {series: 'tarn_share_served{share="well",instance="a"}', values: '1x20'}
      - {series: 'tarn_share_served{share="lost",instance="a"}', values: '1x4 0x16'}
      - {series: 'tarn_share_served{share="promoted",instance="a"}', values: '1 1 _ 1x17'}
      - {series: 'tarn_share_primary{share="lost",host="h1",instance="a"}', values: '1x4 0x16'}
      - {series: 'tarn_hosts_refused{instance="a"}', values: '0x4 2x16'}
    alert_rule_test:
      - {eval_time: 1m15s, alertname: TarnShareNotServed}
      - eval_time: 2m
        alertname: TarnShareNotServed
        exp_alerts:
          - exp_labels: {severity: critical, share: lost}
            exp_annotations:
              runbook: tarn runbook TarnShareNotServed
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsharenotserved
              summary: Clients do not reach share lost
              description: "`tarn status` says why, and what to do; `tarn share show lost` has the details."
      - {eval_time: 4m, alertname: TarnNoPrimary}
      - {eval_time: 2m, alertname: TarnHostRefused}
      - eval_time: 4m
        alertname: TarnHostRefused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook: tarn runbook TarnHostRefused
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostrefused
              summary: 2 agents cannot register
              description: The control plane refuses them. `tarn host list` shows them, `tarn status` says why.

  - name: a stream that moves no bytes
    interval: 1m
    input_series:
      - {series: 'tarn_transfer_active{share="s",replica="r"}', values: '1x20'}
      - {series: 'tarn_transfer_last_progress_timestamp_seconds{share="s",replica="r"}', values: '0x20'}
      - {series: 'tarn_transfer_active{share="s",replica="moving"}', values: '1x20'}
      - {series: 'tarn_transfer_last_progress_timestamp_seconds{share="s",replica="moving"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: TarnTransferStalled}
      - eval_time: 15m
        alertname: TarnTransferStalled
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: r}
            exp_annotations:
              runbook: tarn runbook TarnTransferStalled
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntransferstalled
              summary: Stream of replica r moves no bytes
              description: No byte for 15m 0s. `tarn replica show r` says from where it comes.

  - name: no leader, with and without scrapes; a change of leader between two scrapes a minute apart is none
    interval: 1m
    input_series:
      - {series: 'tarn_raft_leader_known{instance="a"}', values: '1 1 1 0x20'}
      - {series: 'tarn_raft_leader_known{instance="b"}', values: '1 0 1 0x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: TarnNoLeader}
      - eval_time: 6m
        alertname: TarnNoLeader
        exp_alerts: &noleader
          - exp_labels: {severity: critical}
            exp_annotations:
              runbook: tarn runbook TarnNoLeader
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnnoleader
              summary: The control plane has no leader
              description: Prometheus reaches no node that knows one. Hosts go on serving where that is safe, but nothing fails over. `tarn status` names the next command; on two servers that may be `tarn takeover`.
  - name: nothing scraped at all
    interval: 15s
    input_series: []
    alert_rule_test:
      # As when a cluster and its Prometheus start.
      - {eval_time: 1m45s, alertname: TarnNoLeader}
      - {eval_time: 3m, alertname: TarnNoLeader, exp_alerts: *noleader}

  - name: hosts, pools and processes
    interval: 1m
    input_series:
      - {series: 'tarn_host_up{host="h1",zone="az1"}', values: '0x20'}
      - {series: 'tarn_host_up{host="h2",zone="az2"}', values: '1x20'}
      - {series: 'tarn_pool_free_bytes{host="h1",pool="p"}', values: '50x20'}
      - {series: 'tarn_pool_size_bytes{host="h1",pool="p"}', values: '1000x20'}
      - {series: 'tarn_pool_reserved_bytes{host="h1",pool="p"}', values: '10x20'}
      - {series: 'tarn_pool_free_bytes{host="h2",pool="p"}', values: '500x20'}
      - {series: 'tarn_pool_size_bytes{host="h2",pool="p"}', values: '1000x20'}
      - {series: 'tarn_pool_reserved_bytes{host="h2",pool="p"}', values: '10x20'}
      - {series: 'tarn_pool_healthy{host="h1",pool="p"}', values: '1x20'}
      - {series: 'tarn_pool_healthy{host="h2",pool="p"}', values: '0x20'}
      - {series: 'up{job="tarn-agent",instance="h1"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 5m
        alertname: TarnHostDown
        exp_alerts:
          - exp_labels: {severity: critical, host: h1, zone: az1, primary_host: h1}
            exp_annotations:
              runbook: tarn runbook TarnHostDown
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostdown
              summary: Storage host h1 in zone az1 is down
              description: The leader has not heard from its agent. `tarn status` says whether its shares can be taken over, and how.
      - eval_time: 10m
        alertname: TarnPoolNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, host: h1, pool: p, zone: az1}
            exp_annotations:
              runbook: tarn runbook TarnPoolNearlyFull
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolnearlyfull
              summary: Pool p on h1 is nearly full
              description: Replication stops when a pool is full. Add space, or move replicas to other hosts; `tarn pool list` shows where there is room.
      - eval_time: 5m
        alertname: TarnPoolUnhealthy
        exp_alerts:
          - exp_labels: {severity: critical, host: h2, pool: p, zone: az2}
            exp_annotations:
              runbook: tarn runbook TarnPoolUnhealthy
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolunhealthy
              summary: Pool p on h2 is not ONLINE
              description: "`zpool status p` on that host says why."
      - eval_time: 5m
        alertname: TarnProcessDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tarn-agent, instance: h1}
            exp_annotations:
              runbook: tarn runbook TarnProcessDown
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnprocessdown
              summary: tarn-agent on h1 cannot be scraped
              description: The process is gone or its admin listener is unreachable.

  - name: failures, errors, divergence, fallen epoch, dead-man, leaks
    interval: 1m
    input_series:
      - {series: 'tarn_replica_consecutive_failures{share="s",replica="r"}', values: '0 1 2 3x100'}
      - {series: 'tarn_replica_state{share="s",replica="r",state="error"}', values: '1x100'}
      - {series: 'tarn_replica_state{share="s",replica="q",state="error"}', values: '0x100'}
      - {series: 'tarn_divergence_total{share="s"}', values: '0x5 1x100'}
      - {series: 'tarn_share_epoch{share="s"}', values: '7x10 6x100'}
      - {series: 'tarn_deadman_up{instance="h1"}', values: '0x100'}
      - {series: 'tarn_lease_shares{instance="h1"}', values: '2x100'}
      - {series: 'tarn_deadman_up{instance="idle"}', values: '0x100'}
      - {series: 'tarn_lease_shares{instance="idle"}', values: '0x100'}
      - {series: 'tarn_orphan_datasets{pool="p"}', values: '1x100'}
    alert_rule_test:
      - {eval_time: 2m, alertname: TarnReplicationFailing}
      - eval_time: 6m
        alertname: TarnReplicationFailing
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: r}
            exp_annotations:
              runbook: tarn runbook TarnReplicationFailing
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicationfailing
              summary: Replication of r fails again and again
              description: 3 steps failed in a row. `tarn replica show r` has the reason.
      - eval_time: 6m
        alertname: TarnReplicaError
        exp_alerts:
          - exp_labels: {severity: critical, share: s, replica: r}
            exp_annotations:
              runbook: tarn runbook TarnReplicaError
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicaerror
              summary: Replica r is in error
              description: The agent does not get on by itself. `tarn replica show r` has the reason.
      - eval_time: 20m
        alertname: TarnDivergence
        exp_alerts:
          - exp_labels: {severity: warning, share: s}
            exp_annotations:
              runbook: tarn runbook TarnDivergence
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndivergence
              summary: Share s has a divergent copy
              description: "A former active replica held data outside the share's history. It was kept aside: `tarn replica divergent list s` shows it."
      - {eval_time: 9m, alertname: TarnEpochFell}
      - eval_time: 13m
        alertname: TarnEpochFell
        exp_alerts:
          - exp_labels: {severity: critical, share: s}
            exp_annotations:
              runbook: tarn runbook TarnEpochFell
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnepochfell
              summary: Fencing epoch of share s fell
              description: State was restored from an old control-plane backup. Fence every host of the share before going on.
      - eval_time: 2m
        alertname: TarnDeadmanDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: h1}
            exp_annotations:
              runbook: tarn runbook TarnDeadmanDown
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndeadmandown
              summary: Nothing enforces the lease on h1
              description: The helper that unmounts at the end of the lease is gone while shares are served.
      - eval_time: 70m
        alertname: TarnOrphanDatasets
        exp_alerts:
          - exp_labels: {severity: info, pool: p}
            exp_annotations:
              runbook: tarn runbook TarnOrphanDatasets
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnorphandatasets
              summary: Pool p holds datasets that nobody asked for
              description: 1 datasets carry tarn's properties but are assigned to no replica here. They are unmounted and never destroyed by tarn; `tarn host orphans list` shows them.

  - name: what enforces leases is out of order, a lost host was not switched off, automatic failovers
    interval: 1m
    input_series:
      - {series: 'tarn_host_fence_degraded{host="h1"}', values: '1x10'}
      - {series: 'tarn_host_fence_degraded{host="h2"}', values: '0x10'}
      - {series: 'tarn_host_other_life{host="h1"}', values: '0 0 0 0 1x10'}
      - {series: 'tarn_host_other_life{host="h2"}', values: '0x10'}
      - {series: 'tarn_stonith_total{result="failed",instance="a"}', values: '0 0 1x10'}
      - {series: 'tarn_stonith_total{result="off",instance="a"}', values: '0 1x10'}
      - {series: 'tarn_auto_failovers_blocked{share="s"}', values: '1x10'}
      - {series: 'tarn_share_unknown_replicas{share="u",instance="a"}', values: '_ 2x4 _x10'}
      - {series: 'tarn_share_unknown_replicas{share="u",instance="b"}', values: '_x3 2x2 _x10'}
      - {series: 'tarn_failovers_total{kind="automatic",instance="a"}', values: '0 1x10'}
      - {series: 'tarn_failovers_total{kind="planned",instance="a"}', values: '0 5x10'}
    alert_rule_test:
      - eval_time: 5m
        alertname: TarnFenceDegraded
        exp_alerts:
          - exp_labels: {severity: warning, host: h1}
            exp_annotations:
              runbook: tarn runbook TarnFenceDegraded
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfencedegraded
              summary: The end of leases is enforced less well than configured on h1
              description: "`tarn host show h1` says what is wrong: a watchdog, packet filter or helper is out of order. With class none a lost host is not failed over from."
      - {eval_time: 3m, alertname: TarnTwoLivesOfAHost}
      - eval_time: 5m
        alertname: TarnTwoLivesOfAHost
        exp_alerts:
          - exp_labels: {severity: critical, host: h1}
            exp_annotations:
              runbook: tarn runbook TarnTwoLivesOfAHost
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntwolivesofahost
              summary: A copy of the running host h1 runs beside it
              description: Both may have written, each to its own disks, until the copy's lease ended. It serves nothing now. Which of the two has the data that you want?
      - eval_time: 5m
        alertname: TarnStonithFailing
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, result: failed}
            exp_annotations:
              runbook: tarn runbook TarnStonithFailing
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnstonithfailing
              summary: A lost storage host could not be switched off
              description: A failover waits for it. `tarn share show` and the leader's log say what the command answered; make sure by hand that the host is off and promote with --attest-host-is-down.
      - eval_time: 5m
        alertname: TarnAutoFailoverBlocked
        exp_alerts:
          - exp_labels: {severity: critical, share: s}
            exp_annotations:
              runbook: tarn runbook TarnAutoFailoverBlocked
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnautofailoverblocked
              summary: Share s cannot fail over by itself
              description: Its host is gone and its type asks for automatic failover. `tarn share show s` and `tarn message list` say what is in the way; an operator can promote by hand.
      - {eval_time: 1m, alertname: TarnUnknownReplicas}
      - eval_time: 5m
        alertname: TarnUnknownReplicas
        exp_alerts:
          - exp_labels: {severity: critical, share: u}
            exp_annotations:
              runbook: tarn runbook TarnUnknownReplicas
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnunknownreplicas
              summary: Nobody may write share u until somebody decides about a replica
              description: The restored state does not know 2 replicas with newer data. `tarn replica unknown list` shows them; adopt or dismiss each.
      - {eval_time: 12m, alertname: TarnUnknownReplicas}
      - eval_time: 5m
        alertname: TarnAutomaticFailover
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: automatic}
            exp_annotations:
              runbook: tarn runbook TarnAutomaticFailover
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnautomaticfailover
              summary: Shares failed over by themselves
              description: "`tarn message list` names them. What the lost host alone had is set aside when it returns."

  - name: strangers at the gossip ring, a rotation of its key that waits for a member
    interval: 1m
    input_series:
      - {series: 'tarn_gossip_refused_total{reason="address",instance="a"}', values: '0+2x100'}
      - {series: 'tarn_gossip_refused_total{reason="stranger",instance="a"}', values: '0 0 1x100'}
      - {series: 'tarn_gossip_keys{instance="a"}', values: '2x100'}
      - {series: 'tarn_gossip_keys{instance="b"}', values: '1x100'}
    alert_rule_test:
      - {eval_time: 10m, alertname: TarnGossipRefused}
      - eval_time: 40m
        alertname: TarnGossipRefused
        exp_alerts:
          - exp_labels: {severity: warning, reason: address}
            exp_annotations:
              runbook: tarn runbook TarnGossipRefused
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarngossiprefused
              summary: Somebody with the gossip key is kept out of the ring (address)
              description: It is no member of the cluster, or has a member's name at another address. The logs of the ring's members say where it is. Nothing is decided by gossip.
      - {eval_time: 50m, alertname: TarnGossipRotationStuck}
      - eval_time: 70m
        alertname: TarnGossipRotationStuck
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook: tarn runbook TarnGossipRotationStuck
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarngossiprotationstuck
              summary: The rotation of the gossip key does not end
              description: The old key is still understood. `tarn operator gossip show` says which member has not confirmed.

  - name: a control-plane node that never catches up
    interval: 1m
    input_series:
      - {series: 'tarn_raft_install_snapshot_duration_seconds_count{instance="a"}', values: '0 0 1x100'}
      - {series: 'tarn_raft_install_snapshot_duration_seconds_count{instance="b"}', values: '0+1x100'}
    alert_rule_test:
      - eval_time: 30m
        alertname: TarnSnapshotInstallsRepeat
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations:
              runbook: tarn runbook TarnSnapshotInstallsRepeat
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotinstallsrepeat
              summary: Control-plane node b is sent snapshots again and again
              description: It does not catch up with the log. Either the leader forgets entries faster than this node takes snapshots, or its log conflicts with the leader's.

  - name: a log that is too short, and one whose file has grown
    interval: 1m
    input_series:
      - {series: 'tarn_raft_oldest_log_age_seconds{instance="a"}', values: '500x100'}
      - {series: 'tarn_raft_last_index{instance="a"}', values: '100000x100'}
      - {series: 'tarn_raft_is_leader{instance="a"}', values: '1x100'}
      - {series: 'tarn_raft_log_free_pages{instance="a"}', values: '300000x100'}
      # Follows, since a moment ago: its log is as short as its time there.
      - {series: 'tarn_raft_oldest_log_age_seconds{instance="b"}', values: '0+1x100'}
      - {series: 'tarn_raft_last_index{instance="b"}', values: '100000x100'}
      - {series: 'tarn_raft_is_leader{instance="b"}', values: '0x100'}
      - {series: 'tarn_raft_log_free_pages{instance="b"}', values: '5000x100'}
      # Leads a cluster that is new.
      - {series: 'tarn_raft_oldest_log_age_seconds{instance="c"}', values: '0+1x100'}
      - {series: 'tarn_raft_last_index{instance="c"}', values: '900x100'}
      - {series: 'tarn_raft_is_leader{instance="c"}', values: '1x100'}
    alert_rule_test:
      - {eval_time: 10m, alertname: TarnRaftLogShort}
      - eval_time: 20m
        alertname: TarnRaftLogShort
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook: tarn runbook TarnRaftLogShort
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnraftlogshort
              summary: The leader's log reaches back 8m 20s only
              description: A control-plane node that is away for longer, as for an upgrade, does not catch up from the log and takes a snapshot of the whole state.
      - {eval_time: 50m, alertname: TarnRaftLogFileSparse}
      - eval_time: 70m
        alertname: TarnRaftLogFileSparse
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook: tarn runbook TarnRaftLogFileSparse
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnraftlogfilesparse
              summary: "The log's file of control-plane node a has 300k free pages"
              description: A page has 4 KiB on most machines. The file never shrinks, and a node reads all of it when it starts.

  - name: a primary that was rolled back
    interval: 1m
    input_series:
      - {series: 'tarn_replica_source_rolled_back{share="s",replica="r",instance="a"}', values: '0 0 1 1 1 0'}
    alert_rule_test:
      - {eval_time: 1m, alertname: TarnPrimaryRolledBack}
      - eval_time: 3m
        alertname: TarnPrimaryRolledBack
        exp_alerts:
          - exp_labels: {severity: critical, share: s, replica: r}
            exp_annotations:
              runbook: tarn runbook TarnPrimaryRolledBack
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnprimaryrolledback
              summary: The active replica of share s is older than its copy r
              description: Somebody has rolled it back, or destroyed its snapshots. As soon as the share is written again, what only the copy has is put aside.
      - {eval_time: 5m, alertname: TarnPrimaryRolledBack}

  - name: first events count, of a process that has just begun and of one that has run for long; names for ids
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="tarn-agent",instance="young"}', values: '_x100 6000x100'}
      - {series: 'tarn_divergence_total{share="s",job="tarn-agent",instance="young"}', values: '_x100 1x100'}
      - {series: 'process_start_time_seconds{job="tarn-agent",instance="old"}', values: '0x200'}
      - {series: 'tarn_divergence_total{share="long-ago",job="tarn-agent",instance="old"}', values: '_x100 1x100'}
      - {series: 'process_start_time_seconds{job="tarn-control",instance="a"}', values: '0x200'}
      - {series: 'tarn_failovers_total{kind="automatic",job="tarn-control",instance="a"}', values: '0x100 1x100'}
      - {series: 'tarn_stonith_total{result="failed",job="tarn-control",instance="a"}', values: '0x100 1x100'}
      - {series: 'tarn_share_info{share="s",name="web",instance="a"}', values: '1x200'}
      - {series: 'tarn_replica_info{share="s",replica="r",ref="web/az2",host="h2",instance="a"}', values: '1x200'}
      - {series: 'tarn_replica_consecutive_failures{share="s",replica="r"}', values: '3x200'}
      - {series: 'tarn_share_losses{share="s",instance="a"}', values: '_x100 1x20'}
    alert_rule_test:
      - {eval_time: 99m, alertname: TarnDivergence}
      - eval_time: 102m
        alertname: TarnDivergence
        exp_alerts:
          - exp_labels: {severity: warning, share: s, share_name: web}
            exp_annotations:
              runbook: tarn runbook TarnDivergence
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndivergence
              summary: Share web has a divergent copy
              description: "A former active replica held data outside the share's history. It was kept aside: `tarn replica divergent list s` shows it."
      - {eval_time: 170m, alertname: TarnDivergence}
      - eval_time: 102m
        alertname: TarnAutomaticFailover
        exp_alerts:
          - exp_labels: {severity: warning, job: tarn-control, instance: a, kind: automatic}
            exp_annotations:
              runbook: tarn runbook TarnAutomaticFailover
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnautomaticfailover
              summary: Shares failed over by themselves
              description: "`tarn message list` names them. What the lost host alone had is set aside when it returns."
      - eval_time: 102m
        alertname: TarnStonithFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: tarn-control, instance: a, result: failed}
            exp_annotations:
              runbook: tarn runbook TarnStonithFailing
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnstonithfailing
              summary: A lost storage host could not be switched off
              description: A failover waits for it. `tarn share show` and the leader's log say what the command answered; make sure by hand that the host is off and promote with --attest-host-is-down.
      - eval_time: 5m
        alertname: TarnReplicationFailing
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: r, host: h2, ref: web/az2, share_name: web}
            exp_annotations:
              runbook: tarn runbook TarnReplicationFailing
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicationfailing
              summary: Replication of web/az2 fails again and again
              description: 3 steps failed in a row. `tarn replica show r` has the reason.
      - {eval_time: 99m, alertname: TarnWritesLost}
      - eval_time: 105m
        alertname: TarnWritesLost
        exp_alerts:
          - exp_labels: {severity: warning, share: s, share_name: web}
            exp_annotations:
              runbook: tarn runbook TarnWritesLost
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnwriteslost
              summary: A forced promotion lost writes of share web
              description: "`tarn share show s` says which, and where they still are; `tarn share acknowledge-loss s` that somebody has seen it."
      - {eval_time: 130m, alertname: TarnWritesLost}

  - name: a certificate that was not renewed, an authority that ends
    interval: 1m
    input_series:
      # Renewed after two thirds of three hours; of one hour that is left, half has to be over.
      - {series: 'tarn_certificate_expiry_timestamp_seconds{instance="a"}', values: '10800x200'}
      - {series: 'tarn_certificate_renewal_timestamp_seconds{instance="a"}', values: '7200x200'}
      - {series: 'tarn_certificate_authority_expiry_timestamp_seconds{instance="a"}', values: '999999999x200'}
      - {series: 'tarn_certificate_authority_expiry_timestamp_seconds{instance="b"}', values: '5184000x200'}
    alert_rule_test:
      - eval_time: 140m
        alertname: TarnCertificateEnds
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              runbook: tarn runbook TarnCertificateEnds
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarncertificateends
              summary: A certificate of b ends in 59d 21h 40m 0s
              description: It was to be renewed before. From then on nobody talks to the process; its log says why the renewal fails.
      - eval_time: 160m
        alertname: TarnCertificateEnds
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              runbook: tarn runbook TarnCertificateEnds
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarncertificateends
              summary: A certificate of a ends in 20m 0s
              description: It was to be renewed before. From then on nobody talks to the process; its log says why the renewal fails.
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              runbook: tarn runbook TarnCertificateEnds
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarncertificateends
              summary: A certificate of b ends in 59d 21h 20m 0s
              description: It was to be renewed before. From then on nobody talks to the process; its log says why the renewal fails.

  - name: a problem without an alert of its own fires with its severity
    interval: 1m
    input_series:
      - {series: 'tarn_problems{kind="no_copy",severity="warning",alert="TarnProblem",instance="a"}', values: '2x10'}
      - {series: 'tarn_problems{kind="data_damaged",severity="critical",alert="TarnProblem",instance="a"}', values: '0x10'}
      - {series: 'tarn_problems{kind="host_down",severity="critical",alert="TarnHostDown",instance="a"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: TarnProblem}
      - eval_time: 6m
        alertname: TarnProblem
        exp_alerts:
          - exp_labels: {severity: warning, kind: no_copy}
            exp_annotations:
              runbook: tarn runbook TarnProblem
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnproblem
              summary: 2 problems of the kind no_copy
              description: "`tarn check` lists them, each with its next command. `tarn runbook no_copy` says more."

  - name: a dead zone is named, and alerts keep their names while no node leads
    interval: 15s
    input_series:
      - {series: 'tarn_host_up{host="h1",zone="az1"}', values: '0x12 stale'}
      - {series: 'tarn_host_up{host="h2",zone="az1"}', values: '0x12 stale'}
      - {series: 'tarn_host_up{host="h3",zone="alone"}', values: '0x12 stale'}
      - {series: 'tarn_host_up{host="h4",zone="half"}', values: '0x12 stale'}
      - {series: 'tarn_host_up{host="h5",zone="half"}', values: '1x12 stale'}
      - {series: 'tarn_share_info{share="s",name="web",project="p",primary_host="h1",zone="az1"}', values: '1x12 stale'}
      - {series: 'tarn_replica_info{share="s",replica="r",ref="web/half",host="h5",zone="half"}', values: '1x12 stale'}
      - {series: 'tarn_replica_consecutive_failures{share="s",replica="r"}', values: '5x60'}
      - {series: 'tarn_process_info{instance="a",host="h1"}', values: '1 stale'}
      - {series: 'up{job="tarn-agent",instance="a"}', values: '1 0x60'}
    alert_rule_test:
      - eval_time: 1m
        alertname: TarnZoneDown
        exp_alerts:
          - exp_labels: {severity: critical, zone: az1}
            exp_annotations:
              runbook: tarn runbook TarnZoneDown
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnzonedown
              summary: Zone az1 is down
              description: None of its hosts reports. `tarn status` counts the shares that are not served, and names the next command.
    promql_expr_test:
      - expr: count by (alertname, share_name, project, host, zone, primary_host) (ALERTS{alertstate="firing", host=~"h1|h5"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="TarnReplicationFailing",share_name="web",project="p",host="h5",zone="half",primary_host="h1"}', value: 1}
          - {labels: '{alertname="TarnProcessDown",host="h1",zone="az1"}', value: 1}
          - {labels: '{alertname="TarnShareHostSilent",share_name="web",project="p",host="h1",zone="az1",primary_host="h1"}', value: 1}
          - {labels: '{alertname="TarnHostDown",host="h1",zone="az1",primary_host="h1"}', value: 1}

  - name: a problem has a cause only if dead hosts explain all of its kind
    interval: 1m
    input_series:
      - {series: 'tarn_problems{kind="unprotected",severity="critical",alert="TarnProblem"}', values: '3x10'}
      - {series: 'tarn_problems{kind="shared_zone",severity="warning",alert="TarnProblem"}', values: '2x10'}
      - {series: 'tarn_problems_of_dead_hosts{kind="unprotected"}', values: '2x10'}
      - {series: 'tarn_problems_of_dead_hosts{kind="shared_zone"}', values: '2x10'}
    promql_expr_test:
      - expr: count by (kind, cause) (ALERTS{alertname="TarnProblem"})
        eval_time: 9m
        exp_samples: [{labels: '{kind="unprotected"}', value: 1}, {labels: '{kind="shared_zone",cause="host_down"}', value: 1}]

  - name: a failed fence is heard with or without a leader, and so are outvoted files
    interval: 1m
    input_series:
      - {series: 'tarn_fence_actions_total{action="deadman",result="failed",instance="h1"}', values: '0 0 0 1x40'}
      - {series: 'tarn_problems{kind="fence_failed"}', values: '_x10 1x20 0x10'}
      - {series: 'tarn_problems{kind="files_outvoted"}', values: '0 0 0 1x10'}
    alert_rule_test:
      - {eval_time: 2m, alertname: TarnFenceFailed}
      - eval_time: 4m
        alertname: TarnFenceFailed
        exp_alerts:
          - exp_labels: {severity: critical, instance: h1}
            exp_annotations:
              runbook: tarn runbook TarnFenceFailed
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfencefailed
              summary: h1 could not stop a share at the end of its lease
              description: "It may take writes beside the share's next host. `tarn check` and the host's log name the dataset."
      - eval_time: 25m
        alertname: TarnFenceFailed
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              runbook: tarn runbook TarnFenceFailed
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfencefailed
              summary: A host could not stop a share at the end of its lease
              description: "It may take writes beside the share's next host. `tarn check` and the host's log name the dataset."
      - {eval_time: 35m, alertname: TarnFenceFailed}
      - {eval_time: 2m, alertname: TarnFilesOutvoted}
      - eval_time: 4m
        alertname: TarnFilesOutvoted
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              runbook: tarn runbook TarnFilesOutvoted
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfilesoutvoted
              summary: A heal has taken files out of a writable share
              description: "They may have the only copy of some writes. `tarn check` says where they are."
  - name: hosts without a leader
    interval: 1m
    input_series:
      - {series: 'tarn_process_info{instance="h1",host="s1"}', values: '1x4'}
      - {series: 'tarn_without_leader_seconds{instance="h1"}', values: '0 30 90 150 0'}
      - {series: 'tarn_active_shares{instance="h1",right="pledges"}', values: '0 2 2 2 0'}
      - {series: 'tarn_active_shares{instance="h1",right="none"}', values: '0x4'}
      - {series: 'tarn_without_leader_seconds{instance="h2"}', values: '0 30 90 150 0'}
      - {series: 'tarn_active_shares{instance="h2",right="standing"}', values: '2x4'}
      - {series: 'tarn_active_shares{instance="h2",right="none"}', values: '0x4'}
    alert_rule_test:
      - {eval_time: 1m, alertname: TarnHostWithoutLeader}
      - eval_time: 3m
        alertname: TarnHostWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical, instance: h1, host: s1}
            exp_annotations:
              runbook: tarn runbook TarnHostWithoutLeader
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostwithoutleader
              summary: s1 reaches no leader
              description: "It serves a share only while its copies answer. `tarn status` on the host lists them, and says when its certificate ends."
      - {eval_time: 4m, alertname: TarnHostWithoutLeader}
  - name: a pool that fills up is foreseen; a slow one, a roomy one and a former leader's trend are not
    interval: 1m
    input_series:
      - {series: 'tarn_pool_free_bytes{host="h1",pool="fast"}', values: '3000-2x70'}
      - {series: 'tarn_pool_size_bytes{host="h1",pool="fast"}', values: '10000x70'}
      - {series: 'tarn_pool_free_bytes{host="h1",pool="slow"}', values: '3000-0.5x70'}
      - {series: 'tarn_pool_size_bytes{host="h1",pool="slow"}', values: '10000x70'}
      - {series: 'tarn_pool_free_bytes{host="h1",pool="slow",instance="former"}', values: '3000-50x3 stale'}
      - {series: 'tarn_pool_free_bytes{host="h1",pool="roomy"}', values: '9000-20x70'}
      - {series: 'tarn_pool_size_bytes{host="h1",pool="roomy"}', values: '10000x70'}
    alert_rule_test:
      - {eval_time: 50m, alertname: TarnPoolFillsUp}
      - eval_time: 65m
        alertname: TarnPoolFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, host: h1, pool: fast}
            exp_annotations:
              runbook: tarn runbook TarnPoolFillsUp
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolfillsup
              summary: Pool fast on h1 will be full within two days
              description: That is the trend of the last six hours. Add space, or move replicas to other hosts; `tarn pool list` shows where there is room.
