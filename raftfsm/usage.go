package raftfsm

import (
	"cmp"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// Quota keys.
const (
	QuotaShares            = "shares"
	QuotaGigabytes         = "gigabytes"
	QuotaSnapshots         = "snapshots"
	QuotaSnapshotGigabytes = "snapshot_gigabytes"
	QuotaShareReplicas     = "share_replicas"
	QuotaReplicaGigabytes  = "replica_gigabytes"
	QuotaPerShareGigabytes = "per_share_gigabytes"
)

// usageKeys are the counted keys in the order of amounts.
var usageKeys = [...]string{
	QuotaShares, QuotaGigabytes, QuotaSnapshots, QuotaSnapshotGigabytes, QuotaShareReplicas, QuotaReplicaGigabytes,
}

// amounts holds one counter for each of usageKeys.
type amounts [len(usageKeys)]int64

const (
	useShares = iota
	useGigabytes
	useSnapshots
	useSnapshotGigabytes
	useReplicas
	useReplicaGigabytes
)

func (a amounts) plus(b amounts) amounts {
	for i := range a {
		a[i] += b[i]
	}
	return a
}

func (a amounts) minus(b amounts) amounts {
	for i := range a {
		a[i] -= b[i]
	}
	return a
}

// usageRow is the quota usage of a project: in total, or of one user or one share type.
type usageRow struct {
	project, user, shareType string
	used                     amounts
}

func usageLess(a, b *usageRow) bool {
	return cmp.Or(strings.Compare(a.project, b.project), strings.Compare(a.user, b.user), strings.Compare(a.shareType, b.shareType)) < 0
}

// poolRow is the provisioned size and the number of replicas of one pool.
type poolRow struct {
	host, pool string
	gib        int64
	replicas   int
}

func poolLess(a, b *poolRow) bool {
	return cmp.Or(strings.Compare(a.host, b.host), strings.Compare(a.pool, b.pool)) < 0
}

// sizeOf returns the size that a share is charged for: during a resize, the larger of the two. A group is
// charged as one share.
func sizeOf(s *tarnv1.Share) int64 {
	if IsMember(s) {
		return 0
	}
	return max(s.GetSizeGib(), s.GetPendingSizeGib())
}

func shareUse(s *tarnv1.Share) amounts {
	if s == nil || IsMember(s) {
		return amounts{}
	}
	return amounts{useShares: 1, useGigabytes: sizeOf(s)}
}

// replicaUse returns the quota usage of n replicas of a share. A share without replication_type has a
// replica too, but Manila's replica quotas do not count it.
func replicaUse(s *tarnv1.Share, n int64) amounts {
	if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED || IsMember(s) {
		return amounts{}
	}
	return amounts{useReplicas: n, useReplicaGigabytes: n * sizeOf(s)}
}

func snapshotUse(s *tarnv1.Snapshot) amounts {
	if s == nil || IsMemberSnapshot(s) {
		return amounts{}
	}
	return amounts{useSnapshots: 1, useSnapshotGigabytes: s.GetSizeGib()}
}

// addUse counts delta for the project, for the user in it and for the share type in it.
func (tx *txn) addUse(project, user, shareType string, delta amounts) {
	if delta == (amounts{}) {
		return
	}
	tx.bump(usageRow{project: project, used: delta})
	if user != "" {
		tx.bump(usageRow{project: project, user: user, used: delta})
	}
	if shareType != "" {
		tx.bump(usageRow{project: project, shareType: shareType, used: delta})
	}
}

func (tx *txn) bump(row usageRow) {
	t := mutable(tx.own, &tx.s.usage)
	if old, ok := t.get(&row); ok {
		row.used = row.used.plus(old.used)
	}
	if row.used == (amounts{}) {
		t.remove(&row)
		return
	}
	t.put(&row)
}

func (tx *txn) addPool(host, pool string, gib int64, replicas int) {
	row := poolRow{host: host, pool: pool, gib: gib, replicas: replicas}
	t := mutable(tx.own, &tx.s.pools)
	if old, ok := t.get(&row); ok {
		row.gib += old.gib
		row.replicas += old.replicas
	}
	if row.gib == 0 && row.replicas == 0 {
		t.remove(&row)
		return
	}
	t.put(&row)
}

// used returns the quota usage of a scope; zero when nothing is recorded.
func (s *state) used(project, user, shareType string) amounts {
	if row, ok := s.usage.get(&usageRow{project: project, user: user, shareType: shareType}); ok {
		return row.used
	}
	return amounts{}
}

// messageCount is the number of a project's user messages. A project without any has no row.
type messageCount struct {
	project string
	n       int
}

func (s *state) messagesIn(project string) int {
	if row, ok := s.messageUse.get(&messageCount{project: project}); ok {
		return row.n
	}
	return 0
}

func (tx *txn) countMessages(project string, more int) {
	counts, row := mutable(tx.own, &tx.s.messageUse), &messageCount{project, tx.s.messagesIn(project) + more}
	if row.n == 0 {
		counts.remove(row)
	} else {
		counts.put(row)
	}
}
