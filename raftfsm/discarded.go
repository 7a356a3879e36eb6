package raftfsm

import (
	"iter"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// A log that was discarded after two takeovers leaves only a message, because nodes before Version14 store and
// delete that too. See docs/internals/design/0008-two-servers.md.

// ClusterProject is the project of messages that concern no tenant.
const ClusterProject = "(cluster)"

// DiscardedLogs yields the messages about discarded logs that are not acknowledged.
func (s *state) DiscardedLogs() iter.Seq[*tarnv1.UserMessage] {
	return func(yield func(*tarnv1.UserMessage) bool) {
		for m := range s.MessagesOfProject(ClusterProject) {
			if m.GetDiscarded() != nil && !yield(m) {
				return
			}
		}
	}
}

// WithDiscardedKeeps returns r with its policies of unacknowledged discarded logs among its former ones.
func (s *state) WithDiscardedKeeps(r *tarnv1.Replica) *tarnv1.Replica {
	for m := range s.DiscardedLogs() {
		for _, k := range m.GetDiscarded().GetKeeps() {
			if k.GetReplicaId() == r.GetId() {
				r = withFormerKeep(r, k.GetKeep(), m.GetExpiresAt())
			}
		}
	}
	return r
}

func withFormerKeep(r *tarnv1.Replica, keep string, until *timestamppb.Timestamp) *tarnv1.Replica {
	next := proto.CloneOf(r)
	next.FormerKeeps = append(next.FormerKeeps, &tarnv1.FormerKeep{Keep: keep, Until: until})
	return next
}

// endDiscardedKeeps begins the grace period of the policies of a discarded log that is acknowledged.
func (tx *txn) endDiscardedKeeps(d *tarnv1.DiscardedRecord) {
	if tx.s.minVersion < Version14 {
		return
	}
	for _, k := range d.GetKeeps() {
		if r, ok := tx.s.Replica(k.GetReplicaId()); ok {
			tx.saveReplica(r, withFormerKeep(r, k.GetKeep(), timestamppb.New(tx.now.AsTime().Add(extraspec.KeepGrace))))
		}
	}
}

// stateDiscardedLosses gives all losses one time, by which those of a group's members belong to the group's.
func (tx *txn) stateDiscardedLosses(c *raftv1.StateDiscardedLosses) *Error {
	m, _ := tx.s.Message(c.GetId())
	if m.GetDiscarded() == nil {
		return missing("id", "message about a discarded log", c.GetId())
	}
	losses := m.GetDiscarded().GetUnstatedLosses()
	for _, id := range slices.Sorted(maps.Keys(losses)) {
		if s, ok := tx.s.Share(id); ok && losses[id] != nil {
			next, loss := changeShare(s), proto.CloneOf(losses[id])
			loss.At = tx.now
			next.Losses = withLoss(next.GetLosses(), loss)
			tx.saveShare(s, next)
		}
	}
	stated := proto.CloneOf(m)
	stated.Discarded.UnstatedLosses = nil
	tx.putMessage(stated)
	return nil
}
