package notify

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	heartbeatEvery = time.Minute
	longestPause   = 5 * time.Minute
	// failingAfter is how long attempts have to fail before the receiver is a problem.
	failingAfter = 5 * time.Minute
)

// courier is the state of the attempts for one receiver. It stays out of the log.
type courier struct {
	busy bool
	// due is the earliest time of the next attempt, and pause the last wait after a failure.
	due   time.Time
	pause time.Duration
	// last is the result of the last attempt; nil before the first.
	last *result
	// failing is when the present run of failures began.
	failing time.Time
}

// result is the outcome of one attempt.
type result struct {
	receiver *raftv1.ReceiverRecord
	message  string // its id; empty for a heartbeat
	began    time.Time
	err      error
}

// DeliveryTo returns the progress of a receiver; nil if the outbox has none.
func DeliveryTo(o *raftv1.Outbox, receiverID string) *raftv1.Delivery {
	for _, d := range o.GetDeliveries() {
		if d.GetReceiverId() == receiverID {
			return d
		}
	}
	return nil
}

func ensureDelivery(o *raftv1.Outbox, receiverID string) *raftv1.Delivery {
	if DeliveryTo(o, receiverID) == nil {
		o.Deliveries = append(o.Deliveries, &raftv1.Delivery{ReceiverId: receiverID})
	}
	return DeliveryTo(o, receiverID)
}

// dispatch starts an attempt for a receiver if one is due. Each receiver has one at a time, so messages
// arrive in order, and a receiver that hangs delays no other.
func (n *notifier) dispatch(ctx context.Context, r *raftv1.ReceiverRecord, o *raftv1.Outbox) {
	id := r.GetReceiver().GetId()
	if n.couriers[id] == nil {
		n.couriers[id] = &courier{}
	}
	c, pending := n.couriers[id], DeliveryTo(o, id).GetPending()
	var m *tarnv1.Notification
	if i := slices.IndexFunc(o.GetMessages(), func(m *tarnv1.Notification) bool { return slices.Contains(pending, m.GetId()) }); i >= 0 {
		m = o.GetMessages()[i]
	}
	wanted := m != nil && !c.accepted(m.GetId()) || isHeartbeat(r) && n.healthy
	if !wanted || c.busy || time.Now().Before(c.due) {
		return
	}
	c.busy = true
	n.attempts.Go(func() {
		res := result{receiver: r, message: m.GetId(), began: time.Now()}
		res.err = n.Send(ctx, r, m)
		if ctx.Err() != nil {
			return
		}
		select {
		case n.results <- res:
		case <-ctx.Done():
		}
	})
}

func (c *courier) accepted(messageID string) bool {
	return c.last != nil && c.last.delivered() && c.last.message == messageID
}

func (r result) delivered() bool { return r.err == nil || errors.Is(r.err, errPartial) }

// note stores the result of an attempt, and sets the time of the next.
func (n *notifier) note(r result) {
	c := n.couriers[r.receiver.GetReceiver().GetId()]
	if c == nil { // the receiver was deleted meanwhile
		return
	}
	c.busy, c.last = false, &r
	if r.delivered() {
		c.failing, c.pause = time.Time{}, 0
	} else {
		c.pause = min(max(2*c.pause, n.Hold/3), longestPause)
	}
	if !r.delivered() && c.failing.IsZero() {
		c.failing = r.began
		n.Logger.Warn("a notification was not delivered, and is tried again", "receiver", r.receiver.GetReceiver().GetName(), "err", r.err)
	}
	if c.due = time.Now().Add(c.pause); isHeartbeat(r.receiver) {
		// It goes out at the first look after this time, and should rather be early than late.
		c.due = r.began.Add(heartbeatEvery - n.Hold/looksPerHold)
	}
}

// recordProgress copies the results of attempts into o, and removes all that o no longer needs. Repeated
// failures and heartbeats change nothing.
func (n *notifier) recordProgress(receivers []*raftv1.ReceiverRecord, o *raftv1.Outbox) {
	deleted := func(id string) bool {
		return !slices.ContainsFunc(receivers, func(r *raftv1.ReceiverRecord) bool { return r.GetReceiver().GetId() == id })
	}
	maps.DeleteFunc(n.couriers, func(id string, _ *courier) bool { return deleted(id) })
	o.Deliveries = slices.DeleteFunc(o.Deliveries, func(d *raftv1.Delivery) bool { return deleted(d.GetReceiverId()) })
	for id, c := range n.couriers {
		d := DeliveryTo(o, id)
		switch {
		case c.last == nil:
			continue
		case c.last.err == nil && d != nil:
			d.FailingSince, d.Error = nil, ""
		case errors.Is(c.last.err, errPartial) && d != nil:
			d.FailingSince, d.Error = cmp.Or(d.GetFailingSince(), timestamppb.New(c.last.began)), line(c.last.err.Error(), maxText)
		case !c.last.delivered() && d.GetFailingSince() == nil && c.last.began.Sub(c.failing) >= failingAfter:
			d = ensureDelivery(o, id)
			d.FailingSince, d.Error = timestamppb.New(c.failing), line(c.last.err.Error(), maxText)
		}
		// A message that will never be accepted must not hold up a newer one.
		if d != nil && (c.last.delivered() || errors.Is(c.last.err, errContent) && len(d.Pending) > 1) {
			d.Pending = slices.DeleteFunc(d.Pending, func(id string) bool { return id == c.last.message })
		}
	}
	o.Messages = slices.DeleteFunc(o.Messages, func(m *tarnv1.Notification) bool {
		return !slices.ContainsFunc(o.Deliveries, func(d *raftv1.Delivery) bool { return slices.Contains(d.GetPending(), m.GetId()) })
	})
	for ; len(o.Messages) > maxMessages; o.Messages = o.Messages[1:] {
		for _, d := range o.Deliveries {
			d.Pending = slices.DeleteFunc(d.Pending, func(id string) bool { return id == o.Messages[0].GetId() })
		}
	}
}
