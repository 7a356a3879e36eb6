package raftfsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxAudit is the number of recent audit records, which are kept without gaps.
const maxAudit = 10_000

// auditDone is the result of a command that was applied.
const auditDone = "done"

// ErrAudit is wrapped by errors about a broken audit chain: records were changed, removed or inserted.
var ErrAudit = errors.New("audit chain is broken")

func auditLess(a, b *tarnv1.AuditRecord) bool { return a.GetSeq() < b.GetSeq() }

// withAuditRecord returns s, the state after a command, with the command's audit record appended. Both
// result from the same log entry, so neither exists without the other.
func (s *state) withAuditRecord(own *token, before *state, index uint64, cmd *raftv1.Command, refusal *Error) *state {
	note := cmd.GetAudit()
	if note == nil {
		return s
	}
	rec := &tarnv1.AuditRecord{
		Seq: 1, At: timestamppb.New(s.lastTime), Index: index,
		Actor: cmd.GetActor(), RequestId: cmd.GetRequestId(), Action: verbName(cmd),
		ProjectId: note.GetProjectId(), ObjectId: note.GetObjectId(), OpId: note.GetOpId(),
		Reason: note.GetReason(), Details: note.GetDetails(), Result: auditDone,
		PrevHash: make([]byte, sha256.Size),
	}
	if refusal != nil {
		rec.Result, rec.Message = refusal.Code.String(), refusal.Error()
	}
	rec.ShareId, rec.OldEpoch = before.epochOf(note.GetObjectId())
	if share, epoch := s.epochOf(note.GetObjectId()); share != "" {
		rec.ShareId, rec.NewEpoch = share, epoch
	}
	if last, ok := s.lastAudit(); ok {
		rec.Seq, rec.PrevHash = last.GetSeq()+1, last.GetHash()
	}
	rec.Hash = AuditHash(rec)
	if refusal != nil && s.minVersion >= Version8 {
		// refusalHash finds the field before the first colon, so the message always names one.
		rec.Message = cmp.Or(refusal.Field, "request") + ": " + refusal.Message
		rec.Hash = refusalHash(rec)
	}
	next := *s
	t := mutable(own, &next.audit)
	t.put(rec)
	if t.len() > maxAudit {
		oldest, _ := first(t.all())
		next.evictAudit(own, oldest)
	}
	return &next
}

func (s *state) lastAudit() (*tarnv1.AuditRecord, bool) { return s.audit.last() }

// epochOf returns the id and epoch of the share that has the given id, or that owns the replica,
// snapshot, access rule or lock with that id.
func (s *state) epochOf(id string) (share string, epoch uint64) {
	if r, ok := s.Replica(id); ok {
		id = r.GetShareId()
	} else if snap, ok := s.Snapshot(id); ok {
		id = snap.GetShareId()
	} else if rule, ok := s.AccessRule(id); ok {
		id = rule.GetShareId()
	} else if lock, ok := s.Lock(id); ok {
		id = lock.GetShareId()
	}
	if sh, ok := s.Share(id); ok {
		return id, sh.GetFencing().GetEpoch()
	}
	return "", 0
}

// AuditHash returns the SHA-256 over the previous record's hash and every field of r except its own
// hash. It is the hash of all records but refusals from Version8 on, which have refusalHash.
func AuditHash(r *tarnv1.AuditRecord) []byte { return hashAuditFields(r, r.GetMessage()) }

// refusalHash returns the hash of a refusal in a cluster at Version8 or later. Of the message
// "FIELD: TEXT" it covers only FIELD; the code is in r.Result. Nodes that word a refusal differently
// therefore agree on the audit chain.
//
// Below Version8 the text is hashed, and old logs are replayed. The texts of refusals in clusters
// of those versions are therefore frozen: a new wording must depend on the state's version.
func refusalHash(r *tarnv1.AuditRecord) []byte {
	field, _, _ := strings.Cut(r.GetMessage(), ": ")
	// The prefix keeps an older record whose message was extended from passing as one of Version8.
	sum := sha256.Sum256(append([]byte("refusal"), hashAuditFields(r, field)...))
	return sum[:]
}

// hashAuditFields hashes the fields of r, each after its length, with message in place of r.Message.
func hashAuditFields(r *tarnv1.AuditRecord, message string) []byte {
	h := sha256.New()
	field := func(b []byte) {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(b))))
		h.Write(b)
	}
	number := func(n uint64) { field(binary.BigEndian.AppendUint64(nil, n)) }
	field(r.GetPrevHash())
	number(r.GetSeq())
	number(uint64(r.GetAt().GetSeconds()))
	number(uint64(r.GetAt().GetNanos()))
	for _, text := range []string{
		r.GetActor(), r.GetProjectId(), r.GetAction(), r.GetObjectId(), r.GetShareId(), r.GetRequestId(), r.GetOpId(),
		r.GetResult(), message, r.GetReason(), r.GetDetails(),
	} {
		field([]byte(text))
	}
	number(r.GetOldEpoch())
	number(r.GetNewEpoch())
	number(r.GetIndex())
	return h.Sum(nil)
}

// FollowsAudit checks that next matches its hash and directly follows prev. With a nil prev it checks
// only next. Errors wrap ErrAudit.
func FollowsAudit(prev, next *tarnv1.AuditRecord) error {
	// A record does not name its command version, so either hash is accepted.
	if !bytes.Equal(next.GetHash(), AuditHash(next)) && !bytes.Equal(next.GetHash(), refusalHash(next)) {
		return fmt.Errorf("record %d was changed: %w", next.GetSeq(), ErrAudit)
	}
	if prev == nil {
		return nil
	}
	if next.GetSeq() != prev.GetSeq()+1 {
		return fmt.Errorf("record %d follows record %d: %w", next.GetSeq(), prev.GetSeq(), ErrAudit)
	}
	if !bytes.Equal(next.GetPrevHash(), prev.GetHash()) {
		return fmt.Errorf("record %d does not know the hash of the one before it: %w", next.GetSeq(), ErrAudit)
	}
	return nil
}

// AuditRecords yields the recent audit records with a sequence number above after, oldest first.
// Evicted records are missing; see KeptAudit.
func (v *View) AuditRecords(after uint64) iter.Seq[*tarnv1.AuditRecord] {
	return v.audit.from(0, &tarnv1.AuditRecord{Seq: after + 1}, func(*tarnv1.AuditRecord) bool { return true })
}

// AuditHead returns the newest record; nil if there is none.
func (v *View) AuditHead() *tarnv1.AuditRecord {
	head, _ := v.lastAudit()
	return head
}
