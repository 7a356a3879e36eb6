package raftfsm

import (
	"bytes"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// A caller that got no response retries with the same idempotency key. The retry must neither apply
// the change twice nor be refused because the first attempt succeeded. The state therefore caches the
// outcome of each key for a limited time.

// outcomeBounds limit the cache of outcomes. The oldest is evicted first. Eviction happens only while
// a command is applied, so equal logs yield equal caches.
type outcomeBounds struct {
	// life is measured by the log's clock; a later retry counts as a new request.
	life time.Duration
	// perActor and total count outcomes, size is in encoded bytes.
	perActor, total, size int
	// actorSize bounds the encoded bytes of one actor, so that it cannot evict the outcomes of others.
	// 0 means no bound, as below Version7.
	actorSize uint64
	// batch bounds the removals of one command.
	batch int
}

// keptOutcomes returns the bounds in use. The lifetime is many times the longest retry period of
// tarn's clients. One actor may make 500 changes a second for 30 s before its oldest outcomes are
// evicted.
func keptOutcomes() outcomeBounds {
	return outcomeBounds{life: 10 * time.Minute, perActor: 16384, total: 65536, size: 32 << 20, actorSize: 4 << 20, batch: 128}
}

// Indexes of the table of outcomes.
const (
	outcomeByIndex = 1
	outcomeByActor = 2
)

func outcomeLess(a, b *raftv1.KeptOutcome) bool {
	switch {
	case a.GetActor() != b.GetActor():
		return a.GetActor() < b.GetActor()
	case a.GetKey() != b.GetKey():
		return a.GetKey() < b.GetKey()
	}
	return a.GetStep() < b.GetStep()
}

func outcomeIndexes() []index[raftv1.KeptOutcome] {
	return []index[raftv1.KeptOutcome]{
		{less: outcomeLess},
		{less: func(a, b *raftv1.KeptOutcome) bool { return a.GetIndex() < b.GetIndex() }},
		{less: func(a, b *raftv1.KeptOutcome) bool {
			if a.GetActor() != b.GetActor() {
				return a.GetActor() < b.GetActor()
			}
			return a.GetNumber() < b.GetNumber()
		}},
	}
}

// Outcome returns the cached result of the command with this actor and idempotency key, if there is
// one. The result is a refusal if the key was used for a different request.
func (s *state) Outcome(actor string, key *raftv1.RequestKey) (*Result, bool) {
	if key.GetKey() == "" || s.minVersion == baseVersion {
		return nil, false
	}
	kept, ok := s.outcomes.get(&raftv1.KeptOutcome{Actor: actor, Key: key.GetKey(), Step: key.GetStep()})
	if !ok {
		return nil, false
	}
	if !bytes.Equal(kept.GetDigest(), key.GetDigest()) {
		return &Result{Err: refuse(InvalidArgument, "", "the idempotency key %s was used for another request; make a new key for each", key.GetKey())}, true
	}
	res := &Result{Repeated: true}
	if no := kept.GetRefusal(); no != nil {
		res.Err = &Error{Code: Code(no.GetCode()), Reason: no.GetReason(), Field: no.GetField(), Message: no.GetMessage(), Quota: no.GetQuota()}
		return res, true
	}
	res.Record = recordOf(kept)
	return res, true
}

// withOutcome returns the state with the command's outcome cached, if the command has an idempotency
// key.
func (s *state) withOutcome(index uint64, cmd *raftv1.Command, record proto.Message, refusal *Error, bounds outcomeBounds) *state {
	key := cmd.GetKey()
	if key.GetKey() == "" || s.minVersion == baseVersion {
		return s
	}
	kept := &raftv1.KeptOutcome{
		Actor: cmd.GetActor(), Key: key.GetKey(), Step: key.GetStep(), Digest: key.GetDigest(),
		Index: index, At: timestamppb.New(s.lastTime), Number: s.newestOutcome(cmd.GetActor()).GetNumber() + 1,
	}
	if refusal != nil {
		kept.Refusal = &raftv1.Refusal{Code: uint32(refusal.Code), Field: refusal.Field, Message: refusal.Message, Quota: refusal.Quota}
		if s.minVersion >= Version12 {
			kept.Refusal.Reason = refusal.Reason
		}
		if s.minVersion >= Version8 && len(refusal.Message) > maxRefusalText {
			kept.Refusal.Message = strings.ToValidUTF8(refusal.Message[:maxRefusalText], "")
		}
	} else {
		putRecord(kept, record)
	}
	if s.minVersion >= Version7 {
		kept.BytesSoFar = s.newestOutcome(cmd.GetActor()).GetBytesSoFar() + uint64(s.outcomeSize(kept))
	} else {
		bounds.actorSize = 0
	}
	tx := begin(s)
	tx.putOutcome(kept)
	tx.forgetOutcomes(kept.GetActor(), bounds)
	return tx.s
}

// maxRefusalText is the longest text of a cached refusal from Version8 on, in bytes.
const maxRefusalText = 1024

// outcomeSize returns the bytes that an outcome counts against outcomeBounds. From Version8 on, the
// text of a refusal counts as maxRefusalText whatever its length: evictions show in the state hash,
// and must not depend on the wording.
func (s *state) outcomeSize(kept *raftv1.KeptOutcome) int {
	if kept.GetRefusal() == nil || s.minVersion < Version8 {
		return proto.Size(kept)
	}
	return len(kept.GetActor()) + len(kept.GetKey()) + len(kept.GetRefusal().GetField()) + maxRefusalText
}

func (tx *txn) putOutcome(kept *raftv1.KeptOutcome) {
	mutable(tx.own, &tx.s.outcomes).put(kept)
	tx.s.outcomeBytes += tx.s.outcomeSize(kept)
}

func (tx *txn) dropOutcome(kept *raftv1.KeptOutcome) {
	mutable(tx.own, &tx.s.outcomes).remove(kept)
	tx.s.outcomeBytes -= tx.s.outcomeSize(kept)
}

// forgetOutcomes evicts the oldest outcomes that exceed the global bounds or those of the actor. Both
// evictions follow log order, so the numbers of an actor's outcomes have no gaps.
func (tx *txn) forgetOutcomes(actor string, bounds outcomeBounds) {
	since := timestamppb.New(tx.s.lastTime.Add(-bounds.life))
	for range bounds.batch {
		oldest, ok := first(tx.s.outcomes.from(outcomeByIndex, &raftv1.KeptOutcome{}, func(*raftv1.KeptOutcome) bool { return true }))
		over := tx.s.outcomes.len() > bounds.total || tx.s.outcomeBytes > bounds.size
		if ok && !over && compareTime(oldest.GetAt(), since) >= 0 {
			oldest, ok = tx.s.firstOutcome(actor)
			newest := tx.s.newestOutcome(actor)
			over = ok && (newest.GetNumber()-oldest.GetNumber() >= uint64(bounds.perActor) ||
				bounds.actorSize > 0 && newest.GetBytesSoFar()-oldest.GetBytesSoFar() >= bounds.actorSize)
			ok = over
		}
		if !ok {
			return
		}
		tx.dropOutcome(oldest)
	}
}

func (s *state) firstOutcome(actor string) (*raftv1.KeptOutcome, bool) {
	return first(s.outcomes.from(outcomeByActor, &raftv1.KeptOutcome{Actor: actor}, func(o *raftv1.KeptOutcome) bool { return o.GetActor() == actor }))
}

// newestOutcome returns an actor's newest cached outcome; nil if there is none.
func (s *state) newestOutcome(actor string) *raftv1.KeptOutcome {
	if o := s.outcomes.upTo(outcomeByActor, &raftv1.KeptOutcome{Actor: actor, Number: ^uint64(0)}); o.GetActor() == actor {
		return o
	}
	return nil
}
