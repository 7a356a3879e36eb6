package raftfsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// The newest maxAudit records are kept regardless of their action. When one is evicted and keptLonger
// selects it, it moves to a second table, from which frequent routine commands cannot displace it.

// maxKeptAudit bounds the second table. When it is full, an actor with more than keptShare records
// loses its own oldest one, so that no actor can flush out the records of others.
const (
	maxKeptAudit = 10_000
	keptShare    = maxKeptAudit / 8
)

// Indexes of the table of kept records.
const (
	keptBySeq   = 0
	keptByActor = 1
)

// keptLonger reports whether an evicted record moves to the second table. All applied commands do,
// except the routine verbs listed here. Changing the list needs a new command version.
func keptLonger(r *tarnv1.AuditRecord) bool {
	routine := []string{
		"create_share", "create_replica", "create_snapshot", "update_share", "update_replica_metadata", "update_snapshot",
		"delete_message", "set_lease_wait", "set_command_version",
	}
	return r.GetResult() == auditDone && !slices.Contains(routine, r.GetAction())
}

func keptAuditIndexes() []index[raftv1.KeptAudit] {
	seq := func(k *raftv1.KeptAudit) uint64 { return k.GetRecord().GetSeq() }
	return []index[raftv1.KeptAudit]{
		{less: func(a, b *raftv1.KeptAudit) bool { return seq(a) < seq(b) }, number: seq},
		{less: func(a, b *raftv1.KeptAudit) bool {
			if x, y := a.GetRecord().GetActor(), b.GetRecord().GetActor(); x != y {
				return x < y
			}
			return seq(a) < seq(b)
		}},
	}
}

// evictAudit removes the oldest recent record, and moves it to the second table if keptLonger selects
// it.
func (s *state) evictAudit(own *token, oldest *tarnv1.AuditRecord) {
	mutable(own, &s.audit).remove(oldest)
	if s.minVersion < Version7 || !keptLonger(oldest) {
		return
	}
	kept := mutable(own, &s.keptAudit)
	kept.put(&raftv1.KeptAudit{Record: oldest, Link: linkAudit(s.lastKept(oldest.GetActor()), oldest)})
	if kept.len() <= maxKeptAudit {
		return
	}
	least, _ := first(kept.all())
	if actors, _ := first(s.keptOf(oldest.GetActor())); s.lastKept(oldest.GetActor()).GetNumber()-actors.GetLink().GetNumber() >= keptShare {
		least = actors
	}
	kept.remove(least)
}

func (s *state) keptOf(actor string) iter.Seq[*raftv1.KeptAudit] {
	return s.keptAudit.from(keptByActor, &raftv1.KeptAudit{Record: &tarnv1.AuditRecord{Actor: actor}},
		func(k *raftv1.KeptAudit) bool { return k.GetRecord().GetActor() == actor })
}

// lastKept returns the link of an actor's newest record in the second table; nil if there is none.
func (s *state) lastKept(actor string) *tarnv1.AuditLink {
	pivot := &raftv1.KeptAudit{Record: &tarnv1.AuditRecord{Actor: actor, Seq: ^uint64(0)}}
	if k := s.keptAudit.upTo(keptByActor, pivot); k.GetRecord().GetActor() == actor {
		return k.GetLink()
	}
	return nil
}

// linkAudit returns the link that chains r to the actor's previous kept record. A nil before starts a
// new chain.
func linkAudit(before *tarnv1.AuditLink, r *tarnv1.AuditRecord) *tarnv1.AuditLink {
	l := &tarnv1.AuditLink{Seq: r.GetSeq(), Number: before.GetNumber() + 1, PrevHash: before.GetHash()}
	if before == nil {
		l.PrevHash = make([]byte, sha256.Size)
	}
	l.Hash = linkHash(l, r)
	return l
}

func linkHash(l *tarnv1.AuditLink, r *tarnv1.AuditRecord) []byte {
	h := sha256.New()
	h.Write(l.GetPrevHash())
	h.Write(binary.BigEndian.AppendUint64(nil, l.GetNumber()))
	h.Write(r.GetHash())
	return h.Sum(nil)
}

// KeptChains verifies the long-term audit records, which form one hash chain per actor. It maps each
// actor to the last link seen. Records must be passed in the order of their sequence numbers.
type KeptChains map[string]*tarnv1.AuditLink

// Follow checks that r matches its hash and directly follows the previous record of its actor. The
// predecessor of an actor's first record is not checked. Errors wrap ErrAudit.
func (c KeptChains) Follow(r *tarnv1.AuditRecord, l *tarnv1.AuditLink) error {
	if err := FollowsAudit(nil, r); err != nil {
		return err
	}
	if l.GetSeq() != r.GetSeq() || !bytes.Equal(l.GetHash(), linkHash(l, r)) {
		return fmt.Errorf("the link of record %d was changed: %w", r.GetSeq(), ErrAudit)
	}
	before, known := c[r.GetActor()]
	if known && (l.GetNumber() != before.GetNumber()+1 || !bytes.Equal(l.GetPrevHash(), before.GetHash())) {
		return fmt.Errorf("record %d does not follow from record %d of the same actor: %w", r.GetSeq(), before.GetSeq(), ErrAudit)
	}
	c[r.GetActor()] = l
	return nil
}

// KeptAudit yields the long-term audit records with a sequence number above after, oldest first. All
// of them are older than those of AuditRecords.
func (v *View) KeptAudit(after uint64) iter.Seq2[*tarnv1.AuditRecord, *tarnv1.AuditLink] {
	return func(yield func(*tarnv1.AuditRecord, *tarnv1.AuditLink) bool) {
		pivot := &raftv1.KeptAudit{Record: &tarnv1.AuditRecord{Seq: after + 1}}
		for k := range v.keptAudit.from(keptBySeq, pivot, func(*raftv1.KeptAudit) bool { return true }) {
			if !yield(k.GetRecord(), k.GetLink()) {
				return
			}
		}
	}
}
