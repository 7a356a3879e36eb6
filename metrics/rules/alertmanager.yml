# An example for Alertmanager 0.22 or later: one outage gives one notification, its failovers another, and the shares
# that stay down a third. Put your own receiver in place of the last lines.
route:
  receiver: operators
  group_by: [cluster, alertname, zone]
  # An effect waits for the alert of its cause, which may come a scrape and half a minute later.
  group_wait: 2m
  group_interval: 5m
  repeat_interval: 4h
  routes:
    - matchers: ['alertname=~"TarnZoneDown|TarnNoLeader|TarnTwoPrimaries|TarnTwoLivesOfAHost|TarnPrimaryRolledBack"']
      group_wait: 10s
    - matchers: ['alertname="TarnHostDown"']
      group_wait: 1m
    # These come from the agents, also while a new leader still waits for the dead hosts.
    - matchers: ['alertname=~"TarnProcessDown|TarnReplicationFailing"']
      group_wait: 4m
    - matchers: ['alertname=~"TarnAutomaticFailover|TarnWritesLost"']
      group_by: [cluster, severity]
    # Nothing may inhibit these: TarnHostDown would do so even while it is silenced.
    - matchers: ['alertname=~"TarnShareNotServed|TarnNoPrimary|TarnAutoFailoverBlocked|TarnShareHostSilent"']
      group_by: [cluster, severity, zone]

inhibit_rules:
  - source_matchers: ['alertname="TarnNoLeader"']
    target_matchers: ['alertname="TarnHostWithoutLeader"']
    equal: [cluster]
  - source_matchers: ['alertname="TarnZoneDown"']
    target_matchers: ['alertname="TarnHostDown"']
    equal: [cluster, zone]
  # The copies and processes of a dead host. An inhibited alert still inhibits others.
  - source_matchers: ['alertname="TarnHostDown"']
    target_matchers: ['alertname=~"TarnReplicaLagging|TarnRPOMissed|TarnReplicationFailing|TarnTransferStalled|TarnProcessDown|TarnFenceDegraded"']
    equal: [cluster, host]
  # The copies that follow it.
  - source_matchers: ['alertname="TarnHostDown"']
    target_matchers: ['alertname=~"TarnReplicaLagging|TarnRPOMissed|TarnReplicationFailing|TarnTransferStalled"']
    equal: [cluster, primary_host]
  # These have no host: problems that dead hosts explain, and shares that metrics.max_shares leaves out.
  - source_matchers: ['alertname="TarnHostDown"']
    target_matchers: ['alertname="TarnProblem"', 'cause="host_down"']
    equal: [cluster]
  - source_matchers: ['alertname="TarnHostDown"']
    target_matchers: ['alertname=~"TarnReplicationFailing|TarnTransferStalled"', 'host=""']
    equal: [cluster]
  - source_matchers: ['alertname="TarnRPOMissed"']
    target_matchers: ['alertname="TarnReplicaLagging"']
    equal: [cluster, replica]
  - source_matchers: ['alertname="TarnPoolNearlyFull"']
    target_matchers: ['alertname="TarnPoolFillsUp"']
    equal: [cluster, host, pool]

receivers:
  - name: operators
    webhook_configs:
      - url: http://127.0.0.1:5001/
