package raftfsm

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// state is the result of applying the log up to index. Published states are immutable.
type state struct {
	index      uint64
	hash       [32]byte
	lastTime   time.Time
	clusterID  string
	minVersion uint32
	// leaseWait is 0 before the first leader of Version6 has granted a lease.
	leaseWait time.Duration

	types     *table[tarnv1.ShareType]
	shares    *table[tarnv1.Share]
	replicas  *table[tarnv1.Replica]
	snapshots *table[tarnv1.Snapshot]
	instances *table[tarnv1.SnapshotInstance]
	rules     *table[tarnv1.AccessRule]
	locks     *table[tarnv1.Lock]
	quotas    *table[tarnv1.QuotaLimits]
	messages  *table[tarnv1.UserMessage]
	hosts     *table[tarnv1.Host]
	tokens    *table[raftv1.JoinToken]
	audit     *table[tarnv1.AuditRecord]
	keptAudit *table[raftv1.KeptAudit]
	users     *table[raftv1.UserRecord]
	outcomes  *table[raftv1.KeptOutcome]
	removals  *table[tarnv1.PurgeOrder]

	addressPools *table[tarnv1.AddressPool]
	networks     *table[tarnv1.ShareNetwork]

	receivers *table[raftv1.ReceiverRecord]
	outbox    *table[raftv1.Outbox] // one record at most

	// Derived from the tables above in the same transaction, rebuilt by Restore.
	outcomeBytes int
	usage        *table[usageRow]
	pools        *table[poolRow]
	messageUse   *table[messageCount]
	states       [stateCount]int
	watch        *table[hostWatch]
	recent       *recentChanges // of this node, shared by its states

	// Closed when a later state is published.
	changed chan struct{}
}

// stateCount bounds the values of tarnv1.ReplicaState.
const stateCount = 5

func newState() *state {
	own := &token{}
	s := &state{minVersion: baseVersion, changed: make(chan struct{}), recent: newRecentChanges(0)}
	for _, kind := range recordKinds {
		kind.create(s, own)
	}
	s.usage = newTable(own, index[usageRow]{less: usageLess})
	s.pools = newTable(own, index[poolRow]{less: poolLess})
	s.messageUse = newTable(own, by(func(c *messageCount) string { return c.project }))
	s.watch = newTable(own, by(func(w *hostWatch) string { return w.host }))
	return s
}

// by returns an index that orders records by the given keys, most significant first.
func by[T any](keys ...func(*T) string) index[T] {
	return index[T]{less: func(a, b *T) bool {
		for _, key := range keys {
			if x, y := key(a), key(b); x != y {
				return x < y
			}
		}
		return false
	}, same: func(a, b *T) bool { return keys[0](a) == keys[0](b) }, lead: keys[0]}
}

func sparse[T any](ix index[T], member func(*T) bool) index[T] {
	ix.member = member
	return ix
}

func expiryLess(a, b *tarnv1.UserMessage) bool {
	return cmp.Or(compareTime(a.GetExpiresAt(), b.GetExpiresAt()), strings.Compare(a.GetId(), b.GetId())) < 0
}

func compareTime(a, b *timestamppb.Timestamp) int {
	return cmp.Or(cmp.Compare(a.GetSeconds(), b.GetSeconds()), cmp.Compare(a.GetNanos(), b.GetNanos()))
}
