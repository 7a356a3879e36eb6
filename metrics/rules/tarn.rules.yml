# Alerts for a tarn cluster. Lag, hosts and shares come from the control plane,
# whose numbers keep growing while an agent is silent; transfers, holds and the
# lease come from the agents. Tested by the files beside this one
# (promtool test rules).
#
# The rules allow for a scrape interval of one minute, so a sample may be that old.
# Summaries use the names of shares and replicas while a leader exports them. Commands always
# use ids, because names are chosen by members and are only meaningful within one project.
# Each aggregation and join keeps the label cluster, which `tarn prometheus` gives to the targets. It may be absent.
groups:
  # Rules of a group are evaluated in order: the alerts see the records of their own round.
  - name: tarn
    interval: 15s
    rules:
      # The clusters that have a leader, or have just been taken out of Prometheus. Their former labels end.
      - record: cluster:tarn_forget:info
        expr: group by (cluster) (tarn_host_up or (up{job=~"tarn.*"} offset 1m unless on (cluster) up{job=~"tarn.*"}))
      # The labels that alerts add. Each keeps its last value while its source is silent, since an alert
      # with other labels would begin anew. An alert whose names are unknown fires without them.
      - record: share:tarn_names:info
        expr: >-
          topk by (cluster, share) (1, max by (cluster, share, share_name, project, host, zone, primary_host) (
          label_join(label_replace(label_join(tarn_share_info, "share_name", "", "share"), "share_name", "$1", "name", "(.+)"), "host", "", "primary_host")))
          or on (cluster) topk by (cluster, share) (1, share:tarn_names:info unless on (cluster) cluster:tarn_forget:info)
      - record: replica:tarn_names:info
        expr: >-
          topk by (cluster, replica) (1, max by (cluster, share, replica, ref, host, zone) (tarn_replica_info))
          * on (cluster, share) group_left (share_name, project, primary_host) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster) topk by (cluster, replica) (1, replica:tarn_names:info unless on (cluster) cluster:tarn_forget:info)
      - record: host:tarn_up:last
        expr: max by (cluster, host, zone) (tarn_host_up) or on (cluster) (host:tarn_up:last unless on (cluster) cluster:tarn_forget:info)
      - record: host:tarn_names:info
        expr: topk by (cluster, host) (1, group by (cluster, host, zone) (host:tarn_up:last))
      - record: instance:tarn_names:info
        expr: >-
          topk by (cluster, instance) (1, max by (cluster, instance, host) (tarn_process_info) * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, instance) max by (cluster, instance, host) (tarn_process_info)
          or on (cluster, instance) (instance:tarn_names:info and on (cluster, instance) up))
      - record: replica:tarn_lag_to_rpo:ratio
        expr: max by (cluster, share, replica) (tarn_replica_lag_seconds) / max by (cluster, share, replica) (tarn_replica_rpo_target_seconds)
      - alert: TarnReplicaLagging
        expr: >-
          (replica:tarn_lag_to_rpo:ratio > 1)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone, primary_host) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (replica:tarn_lag_to_rpo:ratio > 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnReplicaLagging
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicalagging
          summary: >-
            Replica {{ or $labels.ref $labels.replica }} is behind its RPO
          description: >-
            Replica {{ or $labels.ref $labels.replica }} of share {{ or $labels.share_name $labels.share }} lags {{ $value | printf "%.1f" }} times its RPO. `tarn replica show {{ $labels.replica }}` says what it waits for.
      - alert: TarnRPOMissed
        # The writes that a replica of a writable share lacks are on both other replicas.
        expr: >-
          (replica:tarn_lag_to_rpo:ratio > 3 unless on (cluster, share) tarn_share_info{policy="writable"})
          * on (cluster, replica) group_left (ref, share_name, project, host, zone, primary_host) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (replica:tarn_lag_to_rpo:ratio > 3 unless on (cluster, share) tarn_share_info{policy="writable"})
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnRPOMissed
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnrpomissed
          summary: >-
            RPO of share {{ or $labels.share_name $labels.share }} is missed by far
          description: >-
            Losing the active replica of share {{ or $labels.share_name $labels.share }} now would lose {{ $value | printf "%.1f" }} times what its type promises. `tarn replica show {{ $labels.replica }}` says what its copy waits for.
      - alert: TarnReplicaError
        expr: >-
          (max by (cluster, share, replica) (tarn_replica_state{state="error"}) == 1)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (max by (cluster, share, replica) (tarn_replica_state{state="error"}) == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnReplicaError
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicaerror
          summary: >-
            Replica {{ or $labels.ref $labels.replica }} is in error
          description: >-
            The agent does not get on by itself. `tarn replica show {{ $labels.replica }}` has the reason.
      - alert: TarnTransferStalled
        expr: >-
          (time() - tarn_transfer_last_progress_timestamp_seconds > 600 and on (cluster, share, replica, instance) tarn_transfer_active == 1)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone, primary_host) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (time() - tarn_transfer_last_progress_timestamp_seconds > 600 and on (cluster, share, replica, instance) tarn_transfer_active == 1)
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnTransferStalled
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntransferstalled
          summary: >-
            Stream of replica {{ or $labels.ref $labels.replica }} moves no bytes
          description: >-
            No byte for {{ $value | humanizeDuration }}. `tarn replica show {{ $labels.replica }}` says from where it comes.
      - alert: TarnReplicationFailing
        expr: >-
          (tarn_replica_consecutive_failures >= 3)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone, primary_host) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (tarn_replica_consecutive_failures >= 3)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnReplicationFailing
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnreplicationfailing
          summary: >-
            Replication of {{ or $labels.ref $labels.replica }} fails again and again
          description: >-
            {{ $value }} steps failed in a row. `tarn replica show {{ $labels.replica }}` has the reason.
      - alert: TarnPrimaryRolledBack
        expr: >-
          (max by (cluster, share, replica) (tarn_replica_source_rolled_back) == 1)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (max by (cluster, share, replica) (tarn_replica_source_rolled_back) == 1)
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnPrimaryRolledBack
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnprimaryrolledback
          summary: >-
            The active replica of share {{ or $labels.share_name $labels.share }} is older than its copy {{ or $labels.ref $labels.replica }}
          description: Somebody has rolled it back, or destroyed its snapshots. As soon as the share is written again, what only the copy has is put aside.
      - alert: TarnDivergence
        # A process that started within the hour may have counted an event before its first scrape.
        expr: >-
          (sum by (cluster, share) (increase(tarn_divergence_total[1h]) > 0
          or tarn_divergence_total > 0 and on (cluster, job, instance) time() - process_start_time_seconds < 3600) > 0)
          * on (cluster, share) group_left (share_name, project) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (sum by (cluster, share) (increase(tarn_divergence_total[1h]) > 0
          or tarn_divergence_total > 0 and on (cluster, job, instance) time() - process_start_time_seconds < 3600) > 0)
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnDivergence
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndivergence
          summary: >-
            Share {{ or $labels.share_name $labels.share }} has a divergent copy
          description: >-
            A former active replica held data outside the share's history. It was kept aside: `tarn replica divergent list {{ $labels.share }}` shows it.
      - alert: TarnDivergentCopyWaits
        expr: >-
          (sum by (cluster, share) (tarn_divergent_copies) > 0)
          * on (cluster, share) group_left (share_name, project) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (sum by (cluster, share) (tarn_divergent_copies) > 0)
        for: 1d
        labels: {severity: info}
        annotations:
          runbook: tarn runbook TarnDivergentCopyWaits
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndivergentcopywaits
          summary: >-
            Share {{ or $labels.share_name $labels.share }} has had divergent copies for a day
          description: >-
            {{ $value }} copies take space and keep the snapshots that they parted from. `tarn replica divergent list {{ $labels.share }}` shows them; look at their data, then purge them.

      # Ownership
      - alert: TarnTwoPrimaries
        # Use only the newest leader's sample: the last sample of a lost leader may predate a failover.
        expr: >-
          (sum by (cluster, share) (max by (cluster, share, host) (tarn_share_primary and on (cluster, job, instance)
          tarn_raft_term == on (cluster) group_left () max by (cluster) (tarn_raft_term and on (cluster, job, instance) tarn_raft_is_leader == 1))) > 1)
          * on (cluster, share) group_left (share_name, project) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (sum by (cluster, share) (max by (cluster, share, host) (tarn_share_primary and on (cluster, job, instance)
          tarn_raft_term == on (cluster) group_left () max by (cluster) (tarn_raft_term and on (cluster, job, instance) tarn_raft_is_leader == 1))) > 1)
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnTwoPrimaries
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntwoprimaries
          summary: >-
            Share {{ or $labels.share_name $labels.share }} is writable on {{ $value }} hosts
          description: >-
            The first law is broken. Stop clients of all but the active replica, which `tarn share show {{ $labels.share }}` names, and report a bug.
      - alert: TarnShareNotServed
        expr: >-
          (max by (cluster, share) (tarn_share_served) == 0)
          * on (cluster, share) group_left (share_name, project, host, zone) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (max by (cluster, share) (tarn_share_served) == 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnShareNotServed
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsharenotserved
          summary: >-
            Clients do not reach share {{ or $labels.share_name $labels.share }}
          description: >-
            `tarn status` says why, and what to do; `tarn share show {{ $labels.share }}` has the details.
      - alert: TarnNoPrimary
        expr: >-
          (sum by (cluster, share) (max by (cluster, share, host) (tarn_share_primary)) == 0 unless on (cluster, share) max by (cluster, share) (tarn_share_served))
          * on (cluster, share) group_left (share_name, project, host, zone) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (sum by (cluster, share) (max by (cluster, share, host) (tarn_share_primary)) == 0 unless on (cluster, share) max by (cluster, share) (tarn_share_served))
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnNoPrimary
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnnoprimary
          summary: >-
            Nobody accepts writes for share {{ or $labels.share_name $labels.share }}
          description: >-
            The active replica's host is down or suspended, or a promotion is stuck. `tarn share show {{ $labels.share }}` says what it waits for.
      - alert: TarnEpochFell
        expr: >-
          (max by (cluster, share) (tarn_share_epoch) < max by (cluster, share) (tarn_share_epoch offset 5m))
          * on (cluster, share) group_left (share_name, project) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (max by (cluster, share) (tarn_share_epoch) < max by (cluster, share) (tarn_share_epoch offset 5m))
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnEpochFell
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnepochfell
          summary: >-
            Fencing epoch of share {{ or $labels.share_name $labels.share }} fell
          description: State was restored from an old control-plane backup. Fence every host of the share before going on.
      - alert: TarnDeadmanDown
        expr: >-
          (tarn_deadman_up == 0 and on (cluster, instance) tarn_lease_shares > 0)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (tarn_deadman_up == 0 and on (cluster, instance) tarn_lease_shares > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnDeadmanDown
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndeadmandown
          summary: Nothing enforces the lease on {{ or $labels.host $labels.instance }}
          description: The helper that unmounts at the end of the lease is gone while shares are served.
      - alert: TarnFenceDegraded
        expr: >-
          (max by (cluster, host) (tarn_host_fence_degraded) == 1)
          * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, host) (max by (cluster, host) (tarn_host_fence_degraded) == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnFenceDegraded
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfencedegraded
          summary: The end of leases is enforced less well than configured on {{ $labels.host }}
          description: "`tarn host show {{ $labels.host }}` says what is wrong: a watchdog, packet filter or helper is out of order. With class none a lost host is not failed over from."
      - alert: TarnHostWithoutLeader
        expr: >-
          (sum by (cluster, instance) (tarn_active_shares{right="none"})
          and on (cluster, instance) tarn_without_leader_seconds > 60 and on (cluster, instance) tarn_active_shares{right=~"pledges|none"} > 0)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (sum by (cluster, instance) (tarn_active_shares{right="none"})
          and on (cluster, instance) tarn_without_leader_seconds > 60 and on (cluster, instance) tarn_active_shares{right=~"pledges|none"} > 0)
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnHostWithoutLeader
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostwithoutleader
          summary: '{{ or $labels.host $labels.instance }} reaches no leader{{ if gt $value 0.0 }}, and has stopped {{ $value }} of its shares{{ end }}'
          description: "It serves a share only while its copies answer. `tarn status` on the host lists them, and says when its certificate ends."
      - alert: TarnShareHostSilent
        # Without a leader, only Prometheus notices a dead host. Only agents have tarn_zfs_capability, and a node may have their name.
        expr: >-
          share:tarn_names:info and on (cluster, host) (instance:tarn_names:info and on (cluster, instance) up == 0)
          unless on (cluster, host) tarn_zfs_capability unless on (cluster) tarn_host_up
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnShareHostSilent
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsharehostsilent
          summary: Share {{ $labels.share_name }} is probably down with its host {{ $labels.host }}
          description: Prometheus does not reach that host, and nothing fails over without a leader. `tarn status` on another server names the next command.
      - alert: TarnFenceFailed
        # A fence mostly fails while its host is cut off from the leader, so the agent's own counter comes first.
        expr: >-
          (sum by (cluster, instance) (increase(tarn_fence_actions_total{action="deadman",result="failed"}[15m])) > 0)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) sum by (cluster, instance) (increase(tarn_fence_actions_total{action="deadman",result="failed"}[15m])) > 0
          or on (cluster) max by (cluster) (tarn_problems{kind="fence_failed"}) > 0
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnFenceFailed
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfencefailed
          summary: '{{ or $labels.host $labels.instance "A host" }} could not stop a share at the end of its lease'
          description: "It may take writes beside the share's next host. `tarn check` and the host's log name the dataset."
      - alert: TarnFilesOutvoted
        expr: max by (cluster) (tarn_problems{kind="files_outvoted"}) > 0
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnFilesOutvoted
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnfilesoutvoted
          summary: A heal has taken files out of a writable share
          description: "They may have the only copy of some writes. `tarn check` says where they are."
      - alert: TarnTwoLivesOfAHost
        expr: >-
          (max by (cluster, host) (tarn_host_other_life) == 1)
          * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, host) (max by (cluster, host) (tarn_host_other_life) == 1)
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnTwoLivesOfAHost
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarntwolivesofahost
          summary: A copy of the running host {{ $labels.host }} runs beside it
          description: Both may have written, each to its own disks, until the copy's lease ended. It serves nothing now. Which of the two has the data that you want?
      - alert: TarnStonithFailing
        expr: >-
          increase(tarn_stonith_total{result="failed"}[5m]) > 0
          or tarn_stonith_total{result="failed"} > 0 and on (cluster, job, instance) time() - process_start_time_seconds < 300
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnStonithFailing
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnstonithfailing
          summary: A lost storage host could not be switched off
          description: A failover waits for it. `tarn share show` and the leader's log say what the command answered; make sure by hand that the host is off and promote with --attest-host-is-down.
      - alert: TarnAutoFailoverBlocked
        expr: >-
          (max by (cluster, share) (tarn_auto_failovers_blocked) == 1)
          * on (cluster, share) group_left (share_name, project, host, zone) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (max by (cluster, share) (tarn_auto_failovers_blocked) == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnAutoFailoverBlocked
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnautofailoverblocked
          summary: >-
            Share {{ or $labels.share_name $labels.share }} cannot fail over by itself
          description: >-
            Its host is gone and its type asks for automatic failover. `tarn share show {{ $labels.share }}` and `tarn message list` say what is in the way; an operator can promote by hand.
      - alert: TarnUnknownReplicas
        expr: >-
          (max by (cluster, share) (tarn_share_unknown_replicas) > 0)
          * on (cluster, share) group_left (share_name, project, host, zone) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (max by (cluster, share) (tarn_share_unknown_replicas) > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnUnknownReplicas
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnunknownreplicas
          summary: >-
            Nobody may write share {{ or $labels.share_name $labels.share }} until somebody decides about a replica
          description: The restored state does not know {{ $value }} replicas with newer data. `tarn replica unknown list` shows them; adopt or dismiss each.
      - alert: TarnAutomaticFailover
        expr: >-
          increase(tarn_failovers_total{kind="automatic"}[1h]) > 0
          or tarn_failovers_total{kind="automatic"} > 0 and on (cluster, job, instance) time() - process_start_time_seconds < 3600
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnAutomaticFailover
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnautomaticfailover
          summary: Shares failed over by themselves
          description: "`tarn message list` names them. What the lost host alone had is set aside when it returns."

      - alert: TarnWritesLost
        expr: >-
          (max by (cluster, share) (tarn_share_losses) > 0)
          * on (cluster, share) group_left (share_name, project) topk by (cluster, share) (1, share:tarn_names:info)
          or on (cluster, share) (max by (cluster, share) (tarn_share_losses) > 0)
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnWritesLost
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnwriteslost
          summary: >-
            A forced promotion lost writes of share {{ or $labels.share_name $labels.share }}
          description: >-
            `tarn share show {{ $labels.share }}` says which, and where they still are; `tarn share acknowledge-loss {{ $labels.share }}` that somebody has seen it.

      # Cluster
      - alert: TarnNoLeader
        # Long enough for the nodes to start and for each to be scraped once.
        expr: (max by (cluster) (tarn_raft_leader_known) or 0 * group by (cluster) (up{job="tarn-controlplane"}) or on () vector(0)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnNoLeader
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnnoleader
          summary: The control plane has no leader
          description: Prometheus reaches no node that knows one. Hosts go on serving where that is safe, but nothing fails over. `tarn status` names the next command; on two servers that may be `tarn takeover`.
      - alert: TarnProblem
        # Covers the kinds of problems without a dedicated alert. TarnProcessDown reports most silent nodes.
        # It has the label cause if dead hosts explain all problems of the kind.
        expr: >-
          label_replace(max by (cluster, kind, severity) (tarn_problems{alert="TarnProblem"} > 0) == on (cluster, kind) group_left () max by (cluster, kind) (tarn_problems_of_dead_hosts), "cause", "host_down", "", "")
          or on (cluster, kind) max by (cluster, kind, severity) (tarn_problems{alert="TarnProblem",kind!="node_down"}) > 0
          or max by (cluster, kind, severity) (tarn_problems{kind="node_down"}) > 0 unless on (cluster) up{job=~"tarn.*"} == 0
        for: 5m
        annotations:
          runbook: tarn runbook TarnProblem
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnproblem
          summary: "{{ $value }} problems of the kind {{ $labels.kind }}"
          description: "`tarn check` lists them, each with its next command. `tarn runbook {{ $labels.kind }}` says more."
      - alert: TarnZoneDown
        # It comes before TarnHostDown, which it inhibits. A zone of one host has only that alert.
        expr: max by (cluster, zone) (host:tarn_up:last) == 0 and count by (cluster, zone) (host:tarn_names:info) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnZoneDown
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnzonedown
          summary: Zone {{ $labels.zone }} is down
          description: None of its hosts reports. `tarn status` counts the shares that are not served, and names the next command.
      - alert: TarnHostDown
        expr: max by (cluster, host, zone) (host:tarn_up:last) == 0
        for: 1m
        # With primary_host it can inhibit the alerts of the copies that follow this host.
        labels: {severity: critical, primary_host: "{{ $labels.host }}"}
        annotations:
          runbook: tarn runbook TarnHostDown
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostdown
          summary: Storage host {{ $labels.host }} in zone {{ $labels.zone }} is down
          description: The leader has not heard from its agent. `tarn status` says whether its shares can be taken over, and how.
      - alert: TarnHostRefused
        expr: max by (cluster) (tarn_hosts_refused) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnHostRefused
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnhostrefused
          summary: "{{ $value }} agents cannot register"
          description: The control plane refuses them. `tarn host list` shows them, `tarn status` says why.
      - alert: TarnProcessDown
        expr: >-
          (up{job=~"tarn.*"} == 0)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (up{job=~"tarn.*"} == 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnProcessDown
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnprocessdown
          summary: "{{ $labels.job }} on {{ or $labels.host $labels.instance }} cannot be scraped"
          description: The process is gone or its admin listener is unreachable.
      - alert: TarnLabelsRenamed
        expr: group by (cluster) (tarn_process_info{exported_host!=""} or tarn_host_up{exported_zone!=""} or tarn_share_info{exported_project!=""})
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnLabelsRenamed
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnlabelsrenamed
          summary: Labels of the targets have replaced those of tarn
          description: "Other alerts now stay silent, or name the wrong host. Add `honor_labels: true` to tarn's job in prometheus.yml."
      - alert: TarnCertificateEnds
        # A certificate is renewed after two thirds of its lifetime, possibly years before it expires. An authority is renewed by hand.
        expr: >-
          (tarn_certificate_expiry_timestamp_seconds - time() < (tarn_certificate_expiry_timestamp_seconds - tarn_certificate_renewal_timestamp_seconds) / 2
          and tarn_certificate_expiry_timestamp_seconds - time() < 30 * 86400
          or tarn_certificate_authority_expiry_timestamp_seconds - time() < 60 * 86400)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (tarn_certificate_expiry_timestamp_seconds - time() < (tarn_certificate_expiry_timestamp_seconds - tarn_certificate_renewal_timestamp_seconds) / 2
          and tarn_certificate_expiry_timestamp_seconds - time() < 30 * 86400
          or tarn_certificate_authority_expiry_timestamp_seconds - time() < 60 * 86400)
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnCertificateEnds
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarncertificateends
          summary: A certificate of {{ or $labels.host $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: It was to be renewed before. From then on nobody talks to the process; its log says why the renewal fails.
      - alert: TarnSnapshotInstallsRepeat
        expr: >-
          (increase(tarn_raft_install_snapshot_duration_seconds_count[1h]) > 2)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (increase(tarn_raft_install_snapshot_duration_seconds_count[1h]) > 2)
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnSnapshotInstallsRepeat
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotinstallsrepeat
          summary: Control-plane node {{ or $labels.host $labels.instance }} is sent snapshots again and again
          description: It does not catch up with the log. Either the leader forgets entries faster than this node takes snapshots, or its log conflicts with the leader's.
      - alert: TarnRaftLogShort
        expr: >-
          (tarn_raft_oldest_log_age_seconds < 600 and tarn_raft_last_index > 70000 and tarn_raft_is_leader == 1)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (tarn_raft_oldest_log_age_seconds < 600 and tarn_raft_last_index > 70000 and tarn_raft_is_leader == 1)
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnRaftLogShort
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnraftlogshort
          summary: The leader's log reaches back {{ $value | humanizeDuration }} only
          description: A control-plane node that is away for longer, as for an upgrade, does not catch up from the log and takes a snapshot of the whole state.
      - alert: TarnRaftLogFileSparse
        expr: >-
          (tarn_raft_log_free_pages > 262144)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (tarn_raft_log_free_pages > 262144)
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnRaftLogFileSparse
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnraftlogfilesparse
          summary: "The log's file of control-plane node {{ or $labels.host $labels.instance }} has {{ $value | humanize }} free pages"
          description: A page has 4 KiB on most machines. The file never shrinks, and a node reads all of it when it starts.
      - alert: TarnGossipRefused
        expr: sum by (cluster, reason) (rate(tarn_gossip_refused_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnGossipRefused
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarngossiprefused
          summary: Somebody with the gossip key is kept out of the ring ({{ $labels.reason }})
          description: It is no member of the cluster, or has a member's name at another address. The logs of the ring's members say where it is. Nothing is decided by gossip.
      - alert: TarnGossipRotationStuck
        expr: max by (cluster) (tarn_gossip_keys) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnGossipRotationStuck
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarngossiprotationstuck
          summary: The rotation of the gossip key does not end
          description: The old key is still understood. `tarn operator gossip show` says which member has not confirmed.
      - alert: TarnPoolNearlyFull
        expr: >-
          (min by (cluster, host, pool) (tarn_pool_free_bytes) < max by (cluster, host, pool) (tarn_pool_reserved_bytes)
          or min by (cluster, host, pool) (tarn_pool_free_bytes) / max by (cluster, host, pool) (tarn_pool_size_bytes) < 0.1)
          * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, host) (min by (cluster, host, pool) (tarn_pool_free_bytes) < max by (cluster, host, pool) (tarn_pool_reserved_bytes)
          or min by (cluster, host, pool) (tarn_pool_free_bytes) / max by (cluster, host, pool) (tarn_pool_size_bytes) < 0.1)
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnPoolNearlyFull
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolnearlyfull
          summary: Pool {{ $labels.pool }} on {{ $labels.host }} is nearly full
          description: Replication stops when a pool is full. Add space, or move replicas to other hosts; `tarn pool list` shows where there is room.
      - alert: TarnPoolFillsUp
        # Only present series count: those of a former leader would keep their last trend.
        expr: >-
          group by (cluster, host, pool) (predict_linear(tarn_pool_free_bytes[6h], 2 * 86400) < 0 and tarn_pool_free_bytes / tarn_pool_size_bytes < 0.4)
          * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, host) group by (cluster, host, pool) (predict_linear(tarn_pool_free_bytes[6h], 2 * 86400) < 0 and tarn_pool_free_bytes / tarn_pool_size_bytes < 0.4)
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnPoolFillsUp
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolfillsup
          summary: Pool {{ $labels.pool }} on {{ $labels.host }} will be full within two days
          description: That is the trend of the last six hours. Add space, or move replicas to other hosts; `tarn pool list` shows where there is room.
      - alert: TarnPoolUnhealthy
        expr: >-
          (min by (cluster, host, pool) (tarn_pool_healthy) == 0)
          * on (cluster, host) group_left (zone) topk by (cluster, host) (1, host:tarn_names:info)
          or on (cluster, host) (min by (cluster, host, pool) (tarn_pool_healthy) == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: tarn runbook TarnPoolUnhealthy
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnpoolunhealthy
          summary: Pool {{ $labels.pool }} on {{ $labels.host }} is not ONLINE
          description: "`zpool status {{ $labels.pool }}` on that host says why."
      - alert: TarnOrphanDatasets
        expr: >-
          (tarn_orphan_datasets > 0)
          * on (cluster, instance) group_left (host, zone) topk by (cluster, instance) (1, instance:tarn_names:info)
          or on (cluster, instance) (tarn_orphan_datasets > 0)
        for: 1h
        labels: {severity: info}
        annotations:
          runbook: tarn runbook TarnOrphanDatasets
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnorphandatasets
          summary: Pool {{ $labels.pool }}{{ with $labels.host }} on {{ . }}{{ end }} holds datasets that nobody asked for
          description: "{{ $value }} datasets carry tarn's properties but are assigned to no replica here. They are unmounted and never destroyed by tarn; `tarn host orphans list` shows them."

  - name: tarn-retention
    interval: 1m
    rules:
      - alert: TarnRetentionNotRunning
        expr: >-
          (time() - tarn_retention_last_run_timestamp_seconds > 900)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (time() - tarn_retention_last_run_timestamp_seconds > 900)
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnRetentionNotRunning
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnretentionnotrunning
          summary: >-
            Retention of replica {{ or $labels.ref $labels.replica }} does not run
          description: >-
            It last looked {{ $value | humanizeDuration }} ago, so that snapshots pile up. `tarn replica show {{ $labels.replica }}` and the agent's log say what fails.
      - alert: TarnSnapshotsTooOld
        expr: >-
          (time() - tarn_retention_oldest_timestamp_seconds > 1.1 * tarn_retention_keep_seconds + 7200)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (time() - tarn_retention_oldest_timestamp_seconds > 1.1 * tarn_retention_keep_seconds + 7200)
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: tarn runbook TarnSnapshotsTooOld
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotstooold
          summary: >-
            Replica {{ or $labels.ref $labels.replica }} has snapshots older than its policy
          description: >-
            The oldest one is {{ $value | humanizeDuration }} old. `tarn share retention {{ $labels.share }} --dry-run` says why it stays.
      - alert: TarnSnapshotsOverdue
        expr: >-
          (tarn_retention_overdue_snapshots > 0)
          * on (cluster, replica) group_left (ref, share_name, project, host, zone) topk by (cluster, replica) (1, replica:tarn_names:info)
          or on (cluster, replica) (tarn_retention_overdue_snapshots > 0)
        for: 6h
        labels: {severity: info}
        annotations:
          runbook: tarn runbook TarnSnapshotsOverdue
          runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotsoverdue
          summary: >-
            Retention cannot remove {{ $value }} snapshots of replica {{ or $labels.ref $labels.replica }}
          description: >-
            They are held, cloned or in use. `tarn share retention {{ $labels.share }} --dry-run` names who does it.
