package metrics

import "github.com/prometheus/client_golang/prometheus"

// LocalSource returns the agent's current state. It is called once per scrape, from any goroutine.
type LocalSource func() Local

// RegisterLocal registers gauges for the agent's state, which it gets from source at each scrape.
func RegisterLocal(reg prometheus.Registerer, source LocalSource) {
	register(reg, func(to scrape) {
		local := source()
		local.emit(to)
		for _, r := range local.Replicas {
			r.emit(to.with("share", r.Share, "replica", r.Replica))
		}
		emitShareTotals(to, local.Replicas)
		emitDivergentCopies(to, local)
		for _, p := range local.Pools {
			p.emit(to.with("host", p.Host, "pool", p.Pool))
		}
		for _, l := range local.Links {
			to.gauge("tarn_link_rtt_seconds", "Round-trip time of the last request to another agent.", l.RTT, "host", l.Host, "peer", l.Peer)
		}
	})
}

func (r LocalReplica) emit(of scrape) {
	of.gauge("tarn_agent_replica_lag_seconds", "Lag as this agent measures it.", r.Lag)
	of.gauge("tarn_transfer_active", "1 while a stream runs.", boolValue(r.Active))
	of.gauge("tarn_transfer_expected_bytes", "Estimated size of the running stream.", r.Expected)
	of.gauge("tarn_transfer_done_bytes", "Bytes of the running stream that have been transferred.", r.Done)
	of.gauge("tarn_transfer_last_progress_timestamp_seconds", "When the running stream last moved a byte.", r.LastProgress)
	of.gauge("tarn_replica_last_success_timestamp_seconds", "When the last replication step succeeded.", r.LastSuccess)
	of.gauge("tarn_replica_last_attempt_timestamp_seconds", "When the last replication step began.", r.LastAttempt)
	of.gauge("tarn_replica_last_verified_timestamp_seconds", "When the copy's newest snapshot was last verified by GUID.", r.LastVerified)
	of.gauge("tarn_replica_consecutive_failures", "Replication steps that failed since the last success.", float64(r.ConsecutiveFailures))
	of.gauge("tarn_replica_source_rolled_back", "1 while the active replica is at an older snapshot than this copy.", boolValue(r.SourceRolledBack))
	of.gauge("tarn_oldest_snapshot_timestamp_seconds", "When the oldest snapshot was taken.", r.OldestSnapshot)
	of.gauge("tarn_newest_snapshot_timestamp_seconds", "When the newest snapshot was taken.", r.NewestSnapshot)
	of.gauge("tarn_history_bytes", "Space that only the replica's snapshots use.", r.HistoryBytes)
	of.gauge("tarn_retention_last_run_timestamp_seconds", "When retention last ran for the replica.", r.RetentionRun)
	of.gauge("tarn_retention_keep_seconds", "Age beyond which the share's policy keeps no replication snapshot.", r.RetentionKeep)
	of.gauge("tarn_retention_oldest_timestamp_seconds", "Creation time of the oldest snapshot that the policy keeps or that is overdue for removal.", r.RetentionOldest)
	of.gauge("tarn_retention_overdue_snapshots", "Snapshots that retention would remove but that are held, cloned or in use.", float64(r.Overdue))
}

// emitShareTotals emits the numbers of snapshots and holds, summed by share: two pools of one host may
// hold replicas of the same share.
func emitShareTotals(to scrape, replicas []LocalReplica) {
	type key struct{ share, label string }
	snapshots, holds := map[key]int{}, map[key]int{}
	for _, r := range replicas {
		snapshots[key{r.Share, r.Role}] += r.Snapshots
		for kind, n := range r.Holds {
			holds[key{r.Share, kind}] += n
		}
	}
	for k, n := range snapshots {
		to.gauge("tarn_snapshots", "Snapshots of the share on this host.", float64(n), "share", k.share, "role", k.label)
	}
	for k, n := range holds {
		to.gauge("tarn_holds", "Holds on the share's snapshots.", float64(n), "share", k.share, "kind", k.label)
	}
}

// emitDivergentCopies emits the number and size of divergent copies by share, including those whose
// replica is no longer on this host.
func emitDivergentCopies(to scrape, local Local) {
	copies, preserved := map[string]int{}, map[string]float64{}
	for _, r := range local.Replicas {
		copies[r.Share] += r.Copies
		preserved[r.Share] += r.PreservedBytes
	}
	for _, o := range local.OrphanedCopies {
		copies[o.Share]++
		preserved[o.Share] += o.Bytes
	}
	for share, bytes := range preserved {
		to.gauge("tarn_divergent_copies", "Divergent copies that have not been purged.", float64(copies[share]), "share", share)
		to.gauge("tarn_diverged_preserved_bytes", "Space used by divergent copies kept aside.", bytes, "share", share)
	}
}

func (l Local) emit(to scrape) {
	to.gauge("tarn_lease_remaining_seconds", "Time until this host must stop serving writes.", l.LeaseRemaining)
	to.gauge("tarn_lease_shares", "Shares that this host may write.", float64(l.LeasedShares))
	to.gauge("tarn_without_leader_seconds", "Time for which no leader has answered this host; 0 while one does.", l.WithoutLeader)
	for right, n := range l.SharesByRight {
		to.gauge("tarn_active_shares", "Shares that are active on this host, by the right with which they are served: lease, pledges, standing or none.", float64(n), "right", right)
	}
	to.gauge("tarn_assignments_revision", "Revision of the newest assignments that the agent acts on.", float64(l.AssignmentsRevision))
	to.gauge("tarn_control_contact_age_seconds", "Time since the control plane last answered.", l.ControlContact)
	to.gauge("tarn_deadman_up", "1 while the dead-man, which enforces the end of the lease, is running.", boolValue(l.DeadmanUp))
	for pool, n := range l.OrphanDatasets {
		to.gauge("tarn_orphan_datasets", "Datasets that have tarn's properties but are not assigned to this host.", float64(n), "pool", pool)
	}
}
