package raftfsm

import (
	"cmp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// state is everything that the log decided up to index. Published states are immutable.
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

	// Derived from the tables above in the same transaction, rebuilt by Restore.
	outcomeBytes int
	usage        *table[usageRow]
	pools        *table[poolRow]
	states       [stateCount]int
	watch        *table[hostWatch]
	recent       *recentChanges // of this node, shared by its states

	// Closed when a later state is published.
	changed chan struct{}
}

// stateCount bounds the values of tarnv1.ReplicaState.
const stateCount = 5

// Secondary indexes, by position in their tables.
const (
	typeByName = 1

	shareByProject  = 1
	shareByType     = 2
	shareBySnapshot = 3
	sharePublic     = 4
	shareByAddress  = 5
	shareReleasing  = 6

	replicaByShare  = 1
	replicaByHost   = 2
	replicaBySubnet = 3

	addressPoolByName = 1
	networkByProject  = 1

	snapshotByShare   = 1
	snapshotByProject = 2

	instanceBySnapshot = 1
	instanceByReplica  = 2

	ruleByShare = 1

	lockByShare   = 1
	lockByProject = 2

	messageByProject = 1
	messageBySubject = 2
	messageByExpiry  = 3

	hostByName = 1

	userByToken = 1
)

func newState() *state {
	own := &token{}
	s := &state{minVersion: baseVersion, changed: make(chan struct{}), recent: newRecentChanges(0)}
	s.initRecords(own)
	s.usage = newTable(own, index[usageRow]{less: usageLess})
	s.pools = newTable(own, index[poolRow]{less: poolLess})
	s.watch = newTable(own, index[hostWatch]{less: func(a, b *hostWatch) bool { return a.host < b.host }})
	return s
}

func (s *state) initRecords(own *token) {
	s.types = newTable(own,
		by((*tarnv1.ShareType).GetId),
		by((*tarnv1.ShareType).GetName))
	s.shares = newTable(own,
		by((*tarnv1.Share).GetId),
		by((*tarnv1.Share).GetProjectId, (*tarnv1.Share).GetId),
		by((*tarnv1.Share).GetShareTypeId, (*tarnv1.Share).GetId),
		sparse(by((*tarnv1.Share).GetSnapshotId, (*tarnv1.Share).GetId),
			func(r *tarnv1.Share) bool { return r.GetSnapshotId() != "" }),
		sparse(by((*tarnv1.Share).GetId), (*tarnv1.Share).GetIsPublic),
		sparse(by(addressPoolOf, (*tarnv1.Share).GetId), func(r *tarnv1.Share) bool { return r.GetServiceAddress() != nil }),
		sparse(by((*tarnv1.Share).GetId), func(r *tarnv1.Share) bool { return len(r.GetFormerAddresses()) > 0 }))
	s.replicas = newTable(own,
		by((*tarnv1.Replica).GetId),
		by((*tarnv1.Replica).GetShareId, (*tarnv1.Replica).GetId),
		by((*tarnv1.Replica).GetHostId, (*tarnv1.Replica).GetId),
		sparse(by(subnetOf, (*tarnv1.Replica).GetId), func(r *tarnv1.Replica) bool { return r.GetShareServer() != nil }))
	s.addressPools = newTable(own, by((*tarnv1.AddressPool).GetId), by((*tarnv1.AddressPool).GetName))
	s.networks = newTable(own, by((*tarnv1.ShareNetwork).GetId), by((*tarnv1.ShareNetwork).GetProjectId, (*tarnv1.ShareNetwork).GetId))
	s.snapshots = newTable(own,
		by((*tarnv1.Snapshot).GetId),
		by((*tarnv1.Snapshot).GetShareId, (*tarnv1.Snapshot).GetId),
		by((*tarnv1.Snapshot).GetProjectId, (*tarnv1.Snapshot).GetId))
	s.instances = newTable(own,
		by((*tarnv1.SnapshotInstance).GetId),
		by((*tarnv1.SnapshotInstance).GetSnapshotId, (*tarnv1.SnapshotInstance).GetReplicaId),
		by((*tarnv1.SnapshotInstance).GetReplicaId, (*tarnv1.SnapshotInstance).GetId))
	s.rules = newTable(own,
		by((*tarnv1.AccessRule).GetId),
		by((*tarnv1.AccessRule).GetShareId, (*tarnv1.AccessRule).GetId))
	s.locks = newTable(own,
		by((*tarnv1.Lock).GetId),
		by((*tarnv1.Lock).GetShareId, (*tarnv1.Lock).GetAccessRuleId, (*tarnv1.Lock).GetId),
		by((*tarnv1.Lock).GetProjectId, (*tarnv1.Lock).GetId))
	s.quotas = newTable(own, by((*tarnv1.QuotaLimits).GetProjectId, (*tarnv1.QuotaLimits).GetUserId, (*tarnv1.QuotaLimits).GetShareTypeId))
	s.messages = newTable(own,
		by((*tarnv1.UserMessage).GetId),
		by((*tarnv1.UserMessage).GetProjectId, (*tarnv1.UserMessage).GetId),
		by((*tarnv1.UserMessage).GetResourceId, (*tarnv1.UserMessage).GetDetailId, (*tarnv1.UserMessage).GetId),
		index[tarnv1.UserMessage]{less: expiryLess})
	s.hosts = newTable(own, by((*tarnv1.Host).GetId), by((*tarnv1.Host).GetName))
	s.tokens = newTable(own, by((*raftv1.JoinToken).GetHash))
	s.users = newTable(own,
		index[raftv1.UserRecord]{less: func(a, b *raftv1.UserRecord) bool { return a.GetUser().GetId() < b.GetUser().GetId() }},
		sparse(by((*raftv1.UserRecord).GetTokenHash), func(r *raftv1.UserRecord) bool { return r.GetTokenHash() != "" }))
	s.audit = newTable(own, index[tarnv1.AuditRecord]{less: auditLess})
	s.keptAudit = newKeptAudit(own)
	s.outcomes = newOutcomes(own)
	s.removals = newRemovals(own)
}

// by orders records by keys, the first of which comes first.
func by[T any](keys ...func(*T) string) index[T] {
	return index[T]{less: func(a, b *T) bool {
		for _, key := range keys {
			if x, y := key(a), key(b); x != y {
				return x < y
			}
		}
		return false
	}, same: func(a, b *T) bool { return keys[0](a) == keys[0](b) }}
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
