package raftfsm

// Usage returns the quota usage of a project in a fresh map by quota key: in total, or of one user, or
// of one share type. Usage is not tracked for a user and a share type together.
func (v *View) Usage(project, user, shareType string) map[string]int64 {
	used := v.used(project, user, shareType)
	out := make(map[string]int64, len(usageKeys))
	for i, k := range usageKeys {
		out[k] = used[i]
	}
	return out
}

// PoolProvisioned returns the sum of sizes, in GiB, and the number of replicas on a pool.
func (v *View) PoolProvisioned(hostID, pool string) (provisionedGiB int64, replicas int) {
	row, ok := v.pools.get(&poolRow{host: hostID, pool: pool})
	if !ok {
		return 0, 0
	}
	return row.gib, row.replicas
}
