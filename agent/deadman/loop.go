package deadman

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"tarn/agent/deadman/wire"
)

// LoopConfig configures Loop, the main loop of the dead-man process.
type LoopConfig struct {
	// In carries the agent's orders, and Out the answers. EOF on In means that the agent is gone;
	// armed targets are then still fenced at their deadlines, not earlier.
	In  io.Reader
	Out io.Writer
	// Dir is the directory of the socket through which a dead-man hands its deadlines to its
	// successor. "" disables the handover.
	Dir string
	// Socket, if set, is used instead of the socket in Dir.
	Socket HandoverSocket
	// Patience is the timeout for the handover from a predecessor. The default is 1 s.
	Patience time.Duration
	// Fence makes a target unreachable for writers. It is retried until it returns nil, so it must be
	// idempotent, and succeed for a target that is gone. All attempts get the same context. It ends when the
	// target is renewed or forgotten, and before the agent has the confirmation of that.
	Fence func(lapse context.Context, t wire.Target) error
	// Grace, if set, is told how long the leader waits after a deadline.
	Grace func(time.Duration)
	// Backstop enforces the deadlines if the dead-man cannot. It may be nil.
	Backstop Backstop
	// Clock returns the current time. The default is BootTime.
	Clock  func() time.Duration
	Logger *slog.Logger
}

const (
	// deadlinePoll is the longest sleep between checks of the deadlines. It bounds the delay after a
	// suspend, during which timers stand still while the clock advances.
	deadlinePoll = 250 * time.Millisecond
	fenceRetry   = 100 * time.Millisecond
	// fenceGiveUp is how long a dead-man without an agent retries a target that cannot be fenced.
	fenceGiveUp = 10 * time.Minute
	// answerWithin is the longest time that the confirmation of an order waits for the backstop. It is
	// shorter than the agent's timeout, DeadmanConfig.Patience.
	answerWithin = 500 * time.Millisecond
)

// errGaveUp means that targets were still not fenced ten minutes after their deadlines.
var errGaveUp = errors.New("targets could not be fenced")

type deadmanLoop struct {
	config LoopConfig
	armed  map[wire.Target]time.Duration
	busy   map[wire.Target]bool
	retry  map[wire.Target]time.Duration
	lapses map[wire.Target]lapse
	// lead is how long before its deadline a target is fenced. trouble is the backstop's last error.
	lead    time.Duration
	trouble string
	// told is set once an order or inherited deadlines have arrived. Until then the backstop stays as
	// the predecessor left it, since it may be guarding deadlines that are unknown here.
	told bool
	// succeeded is set when a successor has confirmed the handover and so owns the backstop.
	succeeded bool
	// unanswered holds the sequence numbers of orders that are applied but not yet confirmed. While
	// hold is set, the confirmations wait for the backstop, at most until answerBy.
	unanswered []uint64
	answerBy   time.Duration
	hold       bool

	orders   chan wire.Order
	fenced   chan fenceResult
	handover chan handover
}

// lapse is the time from the first attempt to fence a target until that is no longer wanted.
type lapse struct {
	ctx context.Context
	end context.CancelFunc
}

type fenceResult struct {
	target wire.Target
	lapse  context.Context
	err    error
}

// handover is a successor's request for the deadlines. The main loop sends them on list; taken is
// closed when the successor has confirmed them.
type handover struct {
	list  chan []wire.Armed
	taken chan struct{}
}

// Loop runs the dead-man: it fences each target at its deadline unless a later deadline arrives
// first. It begins by inheriting the deadlines of a predecessor in Dir. It returns nil when In has
// ended and nothing is armed, or after the handover to a successor. The goroutine that reads In runs
// until In ends.
func Loop(ctx context.Context, config LoopConfig) error {
	if config.Clock == nil {
		config.Clock = wire.BootTime
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	if config.Patience == 0 {
		config.Patience = wire.HandoverPatience
	}
	if config.Socket == nil && config.Dir != "" {
		config.Socket = socketIn(config.Dir)
	}
	h := &deadmanLoop{
		config: config, armed: map[wire.Target]time.Duration{}, busy: map[wire.Target]bool{}, retry: map[wire.Target]time.Duration{},
		lapses: map[wire.Target]lapse{}, orders: make(chan wire.Order), fenced: make(chan fenceResult, 1), handover: make(chan handover),
	}
	if config.Backstop != nil {
		h.lead = config.Backstop.Lead()
		defer func() { config.Backstop.Leave(h.told && len(h.armed) == 0 && !h.succeeded) }()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Start reading before the handover: the agent's first order lists all its shares and may not fit
	// into the pipe, and the agent's write has a timeout. The loop applies orders only after the
	// inherited deadlines, so that an order to forget a target also removes an inherited one.
	go h.read(ctx)
	if config.Socket != nil {
		if inherited := inherit(ctx, config.Socket, config.Patience, config.Logger); len(inherited) > 0 {
			h.raise(inherited)
			h.told = true
			// The agent passes them to the next dead-man, in case this one dies without a handover.
			h.answer(wire.Answer{Armed: inherited})
		}
		stop, err := h.listen(ctx)
		if err != nil {
			// Without the socket no handover is possible, but this process still guards.
			config.Logger.Error("dead-man cannot accept a successor", "err", err)
		} else {
			defer stop()
		}
	}
	return h.loop(ctx)
}

// read decodes orders from In and sends them to the main loop until In ends.
func (h *deadmanLoop) read(ctx context.Context) {
	defer close(h.orders)
	scanner := wire.Lines(h.config.In)
	for scanner.Scan() {
		o, err := wire.DecodeOrder(scanner.Bytes())
		if err != nil {
			h.config.Logger.Error("dead-man ignores an order", "err", err)
			continue
		}
		select {
		case h.orders <- o:
		case <-ctx.Done():
			return
		}
	}
	if err := scanner.Err(); err != nil {
		h.config.Logger.Error("dead-man lost its agent", "err", err)
	}
}

func (h *deadmanLoop) loop(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var taken chan struct{}
	orders := h.orders
	for {
		timer.Reset(min(h.fenceExpired(ctx), h.updateBackstop()))
		h.confirm()
		if orders == nil && len(h.armed) == 0 && len(h.busy) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		case o, open := <-orders:
			if !open {
				orders = nil
				h.config.Logger.Info("dead-man lost its agent", "armed", len(h.armed))
				break
			}
			h.obey(o)
		case r := <-h.fenced:
			h.settle(r)
		case next := <-h.handover:
			taken = next.taken
			next.list <- h.list()
		case <-taken:
			h.succeeded = true
			return nil
		}
		if orders == nil && h.allOverdue() {
			return errGaveUp
		}
	}
}

// updateBackstop passes the current deadlines to the backstop, and notifies the agent when the
// backstop fails or recovers. It returns the time until it must be called again.
func (h *deadmanLoop) updateBackstop() time.Duration {
	if h.config.Backstop == nil || !h.told {
		return time.Hour
	}
	var first, last time.Duration
	for _, deadline := range h.armed {
		if first == 0 || deadline < first {
			first = deadline
		}
		last = max(last, deadline)
	}
	now := h.config.Clock()
	pause, err := h.config.Backstop.Guard(now, first, last, len(h.armed) > 0)
	h.hold = errors.Is(err, errNotYet) && now < h.answerBy
	if errors.Is(err, errNotYet) && (h.hold || len(h.unanswered) == 0) {
		return pause
	}
	trouble := ""
	if err != nil {
		trouble = err.Error()
	}
	if trouble != h.trouble {
		h.trouble = trouble
		h.config.Logger.Warn("what backs the dead-man changed", "trouble", trouble)
		h.answer(wire.Answer{Backed: &wire.Backed{Trouble: trouble}})
	}
	if pause <= 0 {
		return time.Hour
	}
	return pause
}

// obey applies an order and queues its confirmation. The confirmation waits until the backstop has the
// deadlines, because the agent may start serving at once, and both processes could be stopped right
// after that.
func (h *deadmanLoop) obey(o wire.Order) {
	h.told = true
	if len(h.unanswered) == 0 {
		h.answerBy = h.config.Clock() + answerWithin
	}
	h.unanswered = append(h.unanswered, o.Sequence)
	h.raise(o.Arm)
	if o.Grace > 0 && h.config.Grace != nil {
		h.config.Grace(o.Grace)
	}
	for _, t := range o.Forget {
		delete(h.armed, t)
		h.endLapse(t)
	}
}

// endLapse stops the attempts to fence a target, and the work that they have left running.
func (h *deadmanLoop) endLapse(t wire.Target) {
	if l, lasts := h.lapses[t]; lasts {
		l.end()
	}
	delete(h.lapses, t)
	delete(h.retry, t)
}

// lapseOf returns the context of a target's lapse, which it begins if necessary.
func (h *deadmanLoop) lapseOf(ctx context.Context, t wire.Target) context.Context {
	l, lasts := h.lapses[t]
	if !lasts {
		l.ctx, l.end = context.WithCancel(ctx)
		h.lapses[t] = l
	}
	return l.ctx
}

func (h *deadmanLoop) confirm() {
	if h.hold {
		return
	}
	for _, sequence := range h.unanswered {
		h.answer(wire.Answer{Sequence: sequence})
	}
	h.unanswered = h.unanswered[:0]
}

// raise extends deadlines and never shortens one, so a delayed order is harmless. An extension ends
// the lapse: the agent has served in between, so a new failure to fence is reported again.
func (h *deadmanLoop) raise(armed []wire.Armed) {
	for _, a := range armed {
		if a.Deadline > h.armed[a.Target] {
			h.endLapse(a.Target)
		}
		h.armed[a.Target] = max(h.armed[a.Target], a.Deadline)
	}
}

func (h *deadmanLoop) list() []wire.Armed {
	all := make([]wire.Armed, 0, len(h.armed))
	for t, d := range h.armed {
		all = append(all, wire.Armed{Target: t, Deadline: d})
	}
	return all
}

// fenceExpired starts fencing every target that is due, each in a separate goroutine so that one hung
// pool does not delay the others. It returns the time until the next check.
func (h *deadmanLoop) fenceExpired(ctx context.Context) time.Duration {
	now, wait := h.config.Clock(), deadlinePoll
	if len(h.armed) == 0 {
		return time.Hour
	}
	for t, deadline := range h.armed {
		due := max(deadline-h.lead, h.retry[t])
		switch {
		case h.busy[t]:
		case due <= now:
			h.busy[t] = true
			go h.fence(ctx, h.lapseOf(ctx, t), t)
		default:
			wait = min(wait, due-now)
		}
	}
	return wait
}

func (h *deadmanLoop) fence(ctx, lapse context.Context, t wire.Target) {
	err := h.config.Fence(lapse, t)
	select {
	case h.fenced <- fenceResult{t, lapse, err}:
	case <-ctx.Done():
	}
}

// settle handles the result of fencing: it schedules a retry after an error, and otherwise disarms the
// target. If a later deadline arrived during the fencing, the target stays armed; the agent then holds
// the lease again and will find the dataset unmounted. That holds even if the later deadline has passed,
// too, since it has cut the fence short.
func (h *deadmanLoop) settle(r fenceResult) {
	delete(h.busy, r.target)
	if r.err != nil {
		if h.retry[r.target] == 0 {
			h.config.Logger.Error("dead-man could not fence", "dataset", r.target.Dataset, "err", r.err)
			h.answer(wire.Answer{Fenced: &r.target, Error: r.err.Error()})
		}
		h.retry[r.target] = h.config.Clock() + fenceRetry
		return
	}
	if r.lapse.Err() == nil && h.armed[r.target]-h.lead <= h.config.Clock() {
		delete(h.armed, r.target)
	}
	h.endLapse(r.target)
	h.config.Logger.Warn("dead-man fenced at the end of the lease", "dataset", r.target.Dataset)
	h.answer(wire.Answer{Fenced: &r.target})
}

func (h *deadmanLoop) allOverdue() bool {
	now := h.config.Clock()
	for _, deadline := range h.armed {
		if now-deadline < fenceGiveUp {
			return false
		}
	}
	return len(h.armed) > 0
}

// answer writes a to the agent. An error is only logged, since the dead-man must outlive the agent.
func (h *deadmanLoop) answer(a wire.Answer) {
	if err := wire.WriteLine(h.config.Out, a); err != nil {
		h.config.Logger.Debug("dead-man has nobody to answer", "err", err)
	}
}
