package notify

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/internal/display"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	remindEvery = 24 * time.Hour
	// maxMessages bounds the outbox; the oldest message is dropped.
	maxMessages = 10
	// looksPerHold is how often the problems are examined within Config.Hold.
	looksPerHold = 6
)

// Config holds the dependencies of a notifier. All fields but TellsRoot are required.
type Config struct {
	// Cluster and Node are the names with which messages are signed.
	Cluster, Node string
	// Hold is how long a problem has to exist, or to be over, before that is announced. A new leader
	// must know the state of all hosts within this time.
	Hold time.Duration
	View func() *raftfsm.View
	// Problems returns the present problems, the most important first, or an error if they are unknown.
	Problems func(context.Context, *raftfsm.View) ([]*tarnv1.Problem, error)
	// Send is Sender.Send.
	Send   func(context.Context, *raftv1.ReceiverRecord, *tarnv1.Notification) error
	Logger *slog.Logger
	// TellsRoot announces critical problems to root while there is no receiver.
	TellsRoot bool
}

// orRoot returns the receivers, or root in place of none.
func (c Config) orRoot(receivers []*raftv1.ReceiverRecord) []*raftv1.ReceiverRecord {
	if len(receivers) == 0 && c.TellsRoot {
		return []*raftv1.ReceiverRecord{root}
	}
	return receivers
}

// Lead runs the leader's notifier until ctx ends. commit writes the outbox to the Raft log.
func Lead(ctx context.Context, cfg Config, commit func(context.Context, *raftv1.Outbox) error) error {
	load := func(v *raftfsm.View) ([]*raftv1.ReceiverRecord, *raftv1.Outbox) {
		if v.CommandVersion() < raftfsm.Version15 { // the log would refuse root's outbox
			return v.Receivers(), v.Outbox()
		}
		return cfg.orRoot(v.Receivers()), cmp.Or(v.Outbox(), &raftv1.Outbox{})
	}
	return (&notifier{Config: cfg, leads: true, load: load, save: commit}).run(ctx)
}

// notifier writes and delivers the messages of one outbox. Only the goroutine of run uses its fields.
type notifier struct {
	Config
	// leads selects the duties: failovers, heartbeats and all problems but NO_LEADER, or else only that.
	leads bool
	load  func(*raftfsm.View) ([]*raftv1.ReceiverRecord, *raftv1.Outbox)
	save  func(context.Context, *raftv1.Outbox) error

	// watching is the time since which the problems have been known without a gap.
	watching time.Time
	// differs has the time at which each unannounced change was first seen. The zero topic stands for
	// failovers.
	differs map[topic]time.Time
	// healthy is true if the state is known and no problem is critical.
	healthy bool

	couriers map[string]*courier // by the id of the receiver
	attempts sync.WaitGroup
	results  chan result
}

func (n *notifier) run(ctx context.Context) error {
	n.couriers, n.results = map[string]*courier{}, make(chan result)
	defer n.attempts.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-n.results:
			n.note(r)
			n.step(ctx, false)
		case <-timer.C:
			began := time.Now()
			n.step(ctx, true)
			// In a very large cluster, look less often and leave the processor to the leader's other work.
			timer.Reset(max(n.Hold/looksPerHold, min(10*time.Since(began), n.Hold)))
		}
	}
}

// step updates the outbox, and starts the attempts that are due. With look it examines the problems.
func (n *notifier) step(ctx context.Context, look bool) {
	v := n.View()
	receivers, stored := n.load(v)
	if len(receivers) == 0 {
		n.watching, n.differs = time.Time{}, nil
		return
	}
	next := proto.CloneOf(stored)
	n.healthy = false
	if look {
		n.look(ctx, v, receivers, next)
	}
	n.recordProgress(receivers, next)
	if !proto.Equal(stored, next) {
		if err := n.save(ctx, next); err != nil {
			n.Logger.Debug("the outbox of notifications was not saved", "err", err)
			next = stored // an unsaved message is written again, under another id
		}
	}
	for _, r := range receivers {
		n.dispatch(ctx, r, next)
	}
}

// look examines the problems, and adds the messages that are due to o.
func (n *notifier) look(ctx context.Context, v *raftfsm.View, receivers []*raftv1.ReceiverRecord, o *raftv1.Outbox) {
	present, err := n.Problems(ctx, v)
	if err != nil {
		n.watching, n.differs = time.Time{}, nil
		return
	}
	if n.watching.IsZero() {
		n.watching = time.Now()
	}
	settled := time.Since(n.watching) >= n.Hold
	n.healthy = n.leads && settled && !slices.ContainsFunc(present, isCritical)
	if n.leads {
		present = slices.DeleteFunc(present, func(p *tarnv1.Problem) bool { return p.GetKind() == noLeader })
	}
	readers := slices.DeleteFunc(slices.Clone(receivers), isHeartbeat)
	if len(readers) == 0 {
		n.differs = nil
		return
	}
	onlyCritical := slices.Contains(readers, root)
	if onlyCritical {
		present = slices.DeleteFunc(present, func(p *tarnv1.Problem) bool { return !isCritical(p) })
	}
	c := compare(v, o.GetAnnounced(), present)
	if n.leads && !onlyCritical {
		c.addFailovers(v, o.GetAuditSeq())
	}
	remind := settled && len(c.lasting) > 0 && time.Since(o.GetWrittenAt().AsTime()) >= remindEvery
	if n.hasLasted(c) || remind {
		m := c.message(n.Cluster, n.Node)
		o.Announced, o.AuditSeq, o.WrittenAt = c.announced, v.AuditHead().GetSeq(), m.GetCreatedAt()
		enqueue(o, m, readers)
		n.logCritical(m)
		return
	}
	if settled && c.split && len(c.differing) == 0 {
		o.Announced = c.announced // so that the next problem of that kind counts as new
	}
	// A new receiver is told the problems that the others know.
	newcomers := slices.DeleteFunc(readers, func(r *raftv1.ReceiverRecord) bool { return DeliveryTo(o, r.GetReceiver().GetId()) != nil })
	if settled && len(newcomers) > 0 && len(c.lasting) > 0 {
		enqueue(o, changes{lasting: c.lasting, consequences: c.consequences}.message(n.Cluster, n.Node), newcomers)
	}
}

// logCritical logs the critical problems that a message announces, and their ends.
func (n *notifier) logCritical(m *tarnv1.Notification) {
	for _, p := range m.GetBegan() {
		if isCritical(p) {
			n.Logger.Error("critical problem", "kind", kindName(p), "problem", p.GetText(), "next", display.Command(p))
		}
	}
	for _, p := range m.GetEnded() {
		if isCritical(p) {
			n.Logger.Error("critical problem is over", "kind", kindName(p), "problem", label(p))
		}
	}
}

// hasLasted reports whether any of the changes has been seen for Hold without a gap. The message then
// takes all of them along, so that one cause makes one message.
func (n *notifier) hasLasted(c changes) (lasted bool) {
	if len(c.failovers) > 0 {
		c.differing = append(c.differing, topic{})
	}
	before, now := n.differs, time.Now()
	n.differs = map[topic]time.Time{}
	for _, t := range c.differing {
		since, seen := before[t]
		if !seen {
			since = now
		}
		n.differs[t], lasted = since, lasted || now.Sub(since) >= n.Hold
	}
	if lasted {
		n.differs = nil
	}
	return lasted
}

func enqueue(o *raftv1.Outbox, m *tarnv1.Notification, receivers []*raftv1.ReceiverRecord) {
	o.Messages = append(o.Messages, m)
	for _, r := range receivers {
		d := ensureDelivery(o, r.GetReceiver().GetId())
		d.Pending = append(d.Pending, m.GetId())
	}
}

func isHeartbeat(r *raftv1.ReceiverRecord) bool { return r.GetReceiver().GetKind() == kindHeartbeat }
