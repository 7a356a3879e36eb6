package raftfsm

import (
	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// recordKinds has one row for each field of the oneof SnapshotRecord.record: the table in the state,
// the method that restores a record (nil just stores it), and the indexes, primary key first.
//
// The order of the rows is the order of records in a snapshot, so existing rows must keep theirs. A
// kind comes after the kinds that it refers to.
var recordKinds = []recordKind{
	kindOf(func(s *state) **table[tarnv1.ShareType] { return &s.types }, nil,
		by((*tarnv1.ShareType).GetId),
		by((*tarnv1.ShareType).GetName)),
	kindOf(func(s *state) **table[tarnv1.Host] { return &s.hosts }, nil,
		by((*tarnv1.Host).GetId), by((*tarnv1.Host).GetName)),
	kindOf(func(s *state) **table[tarnv1.AddressPool] { return &s.addressPools }, nil,
		by((*tarnv1.AddressPool).GetId), by((*tarnv1.AddressPool).GetName)),
	kindOf(func(s *state) **table[tarnv1.ShareNetwork] { return &s.networks }, nil,
		by((*tarnv1.ShareNetwork).GetId), by((*tarnv1.ShareNetwork).GetProjectId, (*tarnv1.ShareNetwork).GetId)),
	kindOf(func(s *state) **table[tarnv1.Share] { return &s.shares }, (*loader).share,
		by((*tarnv1.Share).GetId),
		by((*tarnv1.Share).GetProjectId, (*tarnv1.Share).GetId),
		by((*tarnv1.Share).GetShareTypeId, (*tarnv1.Share).GetId),
		sparse(by((*tarnv1.Share).GetSnapshotId, (*tarnv1.Share).GetId),
			func(r *tarnv1.Share) bool { return r.GetSnapshotId() != "" }),
		sparse(by((*tarnv1.Share).GetId), (*tarnv1.Share).GetIsPublic),
		sparse(by(addressPoolOf, (*tarnv1.Share).GetId), func(r *tarnv1.Share) bool { return r.GetServiceAddress() != nil }),
		sparse(by((*tarnv1.Share).GetId), func(r *tarnv1.Share) bool { return len(r.GetFormerAddresses()) > 0 }),
		sparse(by((*tarnv1.Share).GetGroupId, (*tarnv1.Share).GetMemberName, (*tarnv1.Share).GetId), IsMember),
		sparse(by((*tarnv1.Share).GetGroupId, (*tarnv1.Share).GetMemberName, (*tarnv1.Share).GetId),
			func(r *tarnv1.Share) bool { return r.GetGroupId() != "" && isReverting(r) })),
	kindOf(func(s *state) **table[tarnv1.Replica] { return &s.replicas }, (*loader).replica,
		by((*tarnv1.Replica).GetId),
		by((*tarnv1.Replica).GetShareId, (*tarnv1.Replica).GetId),
		by((*tarnv1.Replica).GetHostId, (*tarnv1.Replica).GetId),
		sparse(by(subnetOf, (*tarnv1.Replica).GetId), func(r *tarnv1.Replica) bool { return r.GetShareServer() != nil })),
	kindOf(func(s *state) **table[tarnv1.Snapshot] { return &s.snapshots }, (*loader).snapshot,
		by((*tarnv1.Snapshot).GetId),
		by((*tarnv1.Snapshot).GetShareId, (*tarnv1.Snapshot).GetId),
		by((*tarnv1.Snapshot).GetProjectId, (*tarnv1.Snapshot).GetId)),
	kindOf(func(s *state) **table[tarnv1.SnapshotInstance] { return &s.instances }, (*loader).instance,
		by((*tarnv1.SnapshotInstance).GetId),
		by((*tarnv1.SnapshotInstance).GetSnapshotId, (*tarnv1.SnapshotInstance).GetReplicaId),
		by((*tarnv1.SnapshotInstance).GetReplicaId, (*tarnv1.SnapshotInstance).GetId)),
	kindOf(func(s *state) **table[tarnv1.AccessRule] { return &s.rules }, nil,
		by((*tarnv1.AccessRule).GetId),
		by((*tarnv1.AccessRule).GetShareId, (*tarnv1.AccessRule).GetId)),
	kindOf(func(s *state) **table[tarnv1.Lock] { return &s.locks }, nil,
		by((*tarnv1.Lock).GetId),
		by((*tarnv1.Lock).GetShareId, (*tarnv1.Lock).GetAccessRuleId, (*tarnv1.Lock).GetId),
		by((*tarnv1.Lock).GetProjectId, (*tarnv1.Lock).GetId)),
	kindOf(func(s *state) **table[tarnv1.QuotaLimits] { return &s.quotas }, nil,
		by((*tarnv1.QuotaLimits).GetProjectId, (*tarnv1.QuotaLimits).GetUserId, (*tarnv1.QuotaLimits).GetShareTypeId)),
	kindOf(func(s *state) **table[tarnv1.UserMessage] { return &s.messages }, (*loader).message,
		by((*tarnv1.UserMessage).GetId),
		by((*tarnv1.UserMessage).GetProjectId, (*tarnv1.UserMessage).GetId),
		by((*tarnv1.UserMessage).GetResourceId, (*tarnv1.UserMessage).GetDetailId, (*tarnv1.UserMessage).GetId),
		index[tarnv1.UserMessage]{less: expiryLess}),
	kindOf(func(s *state) **table[raftv1.JoinToken] { return &s.tokens }, nil,
		by((*raftv1.JoinToken).GetHash)),
	kindOf(func(s *state) **table[tarnv1.AuditRecord] { return &s.audit }, (*loader).audit,
		index[tarnv1.AuditRecord]{less: auditLess, number: (*tarnv1.AuditRecord).GetSeq}),
	kindOf(func(s *state) **table[raftv1.KeptAudit] { return &s.keptAudit }, (*loader).keptAudit,
		keptAuditIndexes()...),
	kindOf(func(s *state) **table[raftv1.UserRecord] { return &s.users }, nil,
		index[raftv1.UserRecord]{less: func(a, b *raftv1.UserRecord) bool { return a.GetUser().GetId() < b.GetUser().GetId() }},
		sparse(by((*raftv1.UserRecord).GetTokenHash), func(r *raftv1.UserRecord) bool { return r.GetTokenHash() != "" }),
		sparse(by((*raftv1.UserRecord).GetFormerTokenHash), func(r *raftv1.UserRecord) bool { return r.GetFormerTokenHash() != "" })),
	kindOf(func(s *state) **table[raftv1.KeptOutcome] { return &s.outcomes }, (*loader).outcome,
		outcomeIndexes()...),
	kindOf(func(s *state) **table[tarnv1.PurgeOrder] { return &s.removals }, (*loader).removal,
		by((*tarnv1.PurgeOrder).GetReplicaId),
		by((*tarnv1.PurgeOrder).GetHostId, (*tarnv1.PurgeOrder).GetReplicaId)),
	kindOf(func(s *state) **table[raftv1.ReceiverRecord] { return &s.receivers }, nil,
		by(func(r *raftv1.ReceiverRecord) string { return r.GetReceiver().GetName() })),
	kindOf(func(s *state) **table[raftv1.Outbox] { return &s.outbox }, nil,
		by(func(*raftv1.Outbox) string { return "" })),
}

// Positions of the secondary indexes in the rows of recordKinds.
const (
	typeByName = 1

	shareByProject  = 1
	shareByType     = 2
	shareBySnapshot = 3
	sharePublic     = 4
	shareByAddress  = 5
	shareReleasing  = 6
	shareByGroup    = 7
	shareReverting  = 8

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

	userByToken       = 1
	userByFormerToken = 2

	removalByHost = 1
)

// recordKind is a row of recordKinds.
type recordKind struct {
	// create gives a new state its empty table.
	create func(*state, *token)
	// each yields the records in the order of their primary key, and reports whether yield accepted all.
	each func(s *state, yield func(proto.Message) bool) bool
	// restore adds a record of a snapshot to the loader's state. It returns false for another kind.
	restore func(*loader, proto.Message) bool
}

func kindOf[T any, P interface {
	*T
	proto.Message
}](slot func(*state) **table[T], restore func(*loader, *T), indexes ...index[T]) recordKind {
	if restore == nil {
		restore = func(l *loader, record *T) { mutable(l.tx.own, slot(l.tx.s)).put(record) }
	}
	return recordKind{
		create: func(s *state, own *token) { *slot(s) = newTable(own, indexes...) },
		each: func(s *state, yield func(proto.Message) bool) bool {
			for record := range (*slot(s)).all() {
				if !yield(P(record)) {
					return false
				}
			}
			return true
		},
		restore: func(l *loader, m proto.Message) bool {
			record, ok := m.(P)
			if ok {
				restore(l, record)
			}
			return ok
		},
	}
}
