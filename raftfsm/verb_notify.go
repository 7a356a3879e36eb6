package raftfsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	maxReceivers = 16
	// maxOutboxBytes is above the largest outbox that the leader writes.
	maxOutboxBytes = 1 << 20
)

// Receivers returns the receivers of notifications with their secrets, ordered by name.
func (s *state) Receivers() []*raftv1.ReceiverRecord { return slices.Collect(s.receivers.all()) }

// Receiver returns the receiver with this name, with its secrets.
func (s *state) Receiver(name string) (*raftv1.ReceiverRecord, bool) {
	return s.receivers.get(&raftv1.ReceiverRecord{Receiver: &tarnv1.Receiver{Name: name}})
}

// Outbox returns the progress of notifications; nil if there is no receiver, and root has been told nothing.
func (s *state) Outbox() *raftv1.Outbox {
	o, _ := first(s.outbox.all())
	return o
}

// addReceiver stores a receiver. Until a receiver takes messages, the outbox starts anew: earlier
// failovers count as announced, and no problem does.
func (tx *txn) addReceiver(c *raftv1.ReceiverRecord) (*tarnv1.Receiver, *Error) {
	name := c.GetReceiver().GetName()
	switch _, taken := tx.s.Receiver(name); {
	case name == "" || c.GetReceiver().GetId() == "":
		return nil, refuse(InvalidArgument, "receiver", "needs an id and a name")
	case taken:
		return nil, refuse(AlreadyExists, "name", "receiver %s exists; choose another name, or run `tarn notify delete %[1]s` first", name)
	case tx.s.receivers.len() >= maxReceivers:
		return nil, refuse(ResourceExhausted, "", "a cluster can have %d receivers; `tarn notify list` shows them, and `tarn notify delete` removes one", maxReceivers)
	}
	takesMessages := func(r *raftv1.ReceiverRecord) bool {
		return r.GetReceiver().GetKind() != tarnv1.ReceiverKind_RECEIVER_KIND_HEARTBEAT
	}
	if !slices.ContainsFunc(tx.s.Receivers(), takesMessages) {
		head, _ := tx.s.lastAudit()
		mutable(tx.own, &tx.s.outbox).put(&raftv1.Outbox{Revision: tx.s.index, AuditSeq: head.GetSeq(), Deliveries: tx.s.Outbox().GetDeliveries()})
	}
	next := proto.CloneOf(c)
	next.Receiver.CreatedAt = tx.now
	mutable(tx.own, &tx.s.receivers).put(next)
	return next.GetReceiver(), nil
}

// deleteReceiver removes a receiver, and with the last one the outbox.
func (tx *txn) deleteReceiver(c *raftv1.DeleteReceiver) *Error {
	for _, r := range tx.s.Receivers() {
		if r.GetReceiver().GetId() != c.GetId() {
			continue
		}
		if mutable(tx.own, &tx.s.receivers).remove(r); tx.s.receivers.len() == 0 {
			mutable(tx.own, &tx.s.outbox).remove(&raftv1.Outbox{})
		}
		return nil
	}
	return missing("id", "receiver", c.GetId())
}

func (tx *txn) putOutbox(c *raftv1.Outbox) *Error {
	switch old := tx.s.Outbox(); {
	case old == nil && tx.s.minVersion < Version15, old.GetRevision() != c.GetRevision():
		return refuseFor(cause.Changed, "revision", "the outbox has changed")
	case proto.Size(c) > maxOutboxBytes:
		return refuse(ResourceExhausted, "messages", "the outbox would have more than %d bytes", maxOutboxBytes)
	}
	next := proto.CloneOf(c)
	next.Revision = tx.s.index
	mutable(tx.own, &tx.s.outbox).put(next)
	return nil
}
