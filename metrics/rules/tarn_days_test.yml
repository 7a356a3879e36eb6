# What takes hours and days, looked at less often.
rule_files: [tarn.rules.yml]
evaluation_interval: 5m
tests:
  - name: retention that does not run, snapshots beyond their policy, snapshots that cannot go, copies that wait
    interval: 5m
    input_series:
      - {series: 'tarn_retention_last_run_timestamp_seconds{share="s",replica="dead"}', values: '0x400'}
      - {series: 'tarn_retention_last_run_timestamp_seconds{share="s",replica="fine"}', values: '0+300x400'}
      - {series: 'tarn_retention_keep_seconds{share="s",replica="dead"}', values: '36000x400'}
      - {series: 'tarn_retention_oldest_timestamp_seconds{share="s",replica="dead"}', values: '0x400'}
      - {series: 'tarn_retention_keep_seconds{share="s",replica="fine"}', values: '36000x400'}
      - {series: 'tarn_retention_oldest_timestamp_seconds{share="s",replica="fine"}', values: '0+300x400'}
      - {series: 'tarn_retention_overdue_snapshots{share="s",replica="dead"}', values: '2x400'}
      - {series: 'tarn_retention_overdue_snapshots{share="s",replica="fine"}', values: '0x400'}
      - {series: 'tarn_divergent_copies{share="s",instance="a"}', values: '1x400'}
      - {series: 'tarn_divergent_copies{share="s",instance="b"}', values: '1x400'}
      - {series: 'tarn_divergent_copies{share="whole",instance="a"}', values: '0x400'}
    alert_rule_test:
      - {eval_time: 10m, alertname: TarnRetentionNotRunning}
      - eval_time: 20m
        alertname: TarnRetentionNotRunning
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: dead}
            exp_annotations:
              runbook: tarn runbook TarnRetentionNotRunning
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnretentionnotrunning
              summary: Retention of replica dead does not run
              description: It last looked 20m 0s ago, so that snapshots pile up. `tarn replica show dead` and the agent's log say what fails.
      # The policy's ten hours, a tenth more and two hours are thirteen.
      - {eval_time: 13h, alertname: TarnSnapshotsTooOld}
      - {eval_time: 13h10m, alertname: TarnSnapshotsTooOld}
      - eval_time: 13h30m
        alertname: TarnSnapshotsTooOld
        exp_alerts:
          - exp_labels: {severity: warning, share: s, replica: dead}
            exp_annotations:
              runbook: tarn runbook TarnSnapshotsTooOld
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotstooold
              summary: Replica dead has snapshots older than its policy
              description: The oldest one is 13h 30m 0s old. `tarn share retention s --dry-run` says why it stays.
      - {eval_time: 5h, alertname: TarnSnapshotsOverdue}
      - eval_time: 7h
        alertname: TarnSnapshotsOverdue
        exp_alerts:
          - exp_labels: {severity: info, share: s, replica: dead}
            exp_annotations:
              runbook: tarn runbook TarnSnapshotsOverdue
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarnsnapshotsoverdue
              summary: Retention cannot remove 2 snapshots of replica dead
              description: They are held, cloned or in use. `tarn share retention s --dry-run` names who does it.
      - {eval_time: 23h, alertname: TarnDivergentCopyWaits}
      - eval_time: 25h
        alertname: TarnDivergentCopyWaits
        exp_alerts:
          - exp_labels: {severity: info, share: s}
            exp_annotations:
              runbook: tarn runbook TarnDivergentCopyWaits
              runbook_url: file:///usr/share/doc/tarn/operate/alerts.md#tarndivergentcopywaits
              summary: Share s has had divergent copies for a day
              description: "2 copies take space and keep the snapshots that they parted from. `tarn replica divergent list s` shows them; look at their data, then purge them."
