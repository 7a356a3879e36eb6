package verify

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tarn/internal/loop"
	"tarn/zfs"
)

const (
	// A comparison works for a slice, and then rests restFactor times as long if a stream has moved within trafficLasts.
	workSlice    = 50 * time.Millisecond
	restFactor   = 3
	trafficLasts = time.Second
	// ejectCheck is how often a comparison looks whether its pool is wanted.
	ejectCheck = 500 * time.Millisecond
)

// Causes with which a comparison cannot begin, or is ended.
var (
	ErrTaken = fmt.Errorf("another comparison runs on the pool: %w", zfs.ErrBusy)
	ErrEnded = fmt.Errorf("the comparison made way for other work: %w", zfs.ErrBusy)
)

// Traffic notes when a host has last sent or received a part of a stream.
type Traffic struct{ last atomic.Int64 }

// Moved says that it has done so now.
func (t *Traffic) Moved() { t.last.Store(time.Now().UnixNano()) }

func (t *Traffic) flows() bool { return time.Since(time.Unix(0, t.last.Load())).Abs() < trafficLasts }

// Gate admits one comparison at a time to a pool, whether that has the copy or the source. Safe for concurrent use.
type Gate struct {
	// Traffic is that of the host. Optional.
	Traffic *Traffic
	// Ejecting reports whether the pool is about to be exported. Optional.
	Ejecting func() bool

	mu      sync.Mutex
	running *Turn
	queue   []*Turn // the urgent ones first
}

// Turn is the time of one comparison on a pool.
type Turn struct {
	gate     *Gate
	replica  string
	urgent   bool
	ctx      context.Context
	cancel   context.CancelCauseFunc
	admitted chan struct{}
	left     chan struct{}

	snapshot, bytes atomic.Uint64
	working         time.Time // since when; only Read uses it
}

// Enter waits for the turn of a replica. The caller must call Leave.
func (g *Gate) Enter(ctx context.Context, replica string, urgent bool) (*Turn, error) {
	return g.enter(ctx, replica, urgent, true)
}

// TryEnter is Enter for a source, and returns ErrTaken instead of waiting behind others. The copy holds its own pool meanwhile, so
// two hosts would wait for each other.
func (g *Gate) TryEnter(ctx context.Context, replica string, urgent bool) (*Turn, error) {
	return g.enter(ctx, replica, urgent, false)
}

func (g *Gate) enter(ctx context.Context, replica string, urgent, patient bool) (*Turn, error) {
	t := &Turn{gate: g, replica: replica, urgent: urgent, admitted: make(chan struct{}), left: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	if !g.join(t, patient) {
		t.cancel(nil)
		return nil, ErrTaken
	}
	select {
	case <-t.admitted:
	case <-t.ctx.Done():
	}
	t.endIfEjecting()
	if err := context.Cause(t.ctx); err != nil {
		t.Leave()
		return nil, err
	}
	t.working = time.Now()
	go func() {
		for loop.Sleep(t.ctx, ejectCheck) == nil {
			t.endIfEjecting()
		}
	}()
	return t, nil
}

// join puts a turn into the queue, and reports whether it has.
func (g *Gate) join(t *Turn, patient bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	place := len(g.queue)
	if routine := slices.IndexFunc(g.queue, func(q *Turn) bool { return !q.urgent }); t.urgent && routine >= 0 {
		place = routine
	}
	displaces := g.running != nil && t.urgent && !g.running.urgent
	isNext := place == 0 && (g.running == nil || displaces)
	if !patient && !isNext {
		return false
	}
	if displaces {
		g.running.cancel(ErrEnded)
	}
	g.queue = slices.Insert(g.queue, place, t)
	g.admit()
	return true
}

func (g *Gate) admit() {
	if g.running == nil && len(g.queue) > 0 {
		g.running, g.queue = g.queue[0], g.queue[1:]
		close(g.running.admitted)
	}
}

// of returns the running turn if it is a replica's. A nil Gate has none.
func (g *Gate) of(replica string) *Turn {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running == nil || g.running.replica != replica {
		return nil
	}
	return g.running
}

// Reads returns the snapshot of a replica that is being compared, or 0.
func (g *Gate) Reads(replica string) zfs.GUID {
	if t := g.of(replica); t != nil {
		return zfs.GUID(t.snapshot.Load())
	}
	return 0
}

// End ends the comparison that reads a replica, and waits at most patience until its snapshot is free.
func (g *Gate) End(replica string, patience time.Duration) {
	if t := g.of(replica); t != nil {
		t.cancel(ErrEnded)
		select {
		case <-t.left:
		case <-time.After(patience):
		}
	}
}

func (t *Turn) endIfEjecting() {
	if t.gate.Ejecting != nil && t.gate.Ejecting() {
		t.cancel(fmt.Errorf("the pool is being ejected: %w", ErrEnded))
	}
}

// Context ends when the comparison has to.
func (t *Turn) Context() context.Context { return t.ctx }

// Begin names the snapshot that is about to be read.
func (t *Turn) Begin(snapshot zfs.GUID) { t.snapshot.Store(uint64(snapshot)) }

// Bytes returns how much has been read.
func (t *Turn) Bytes() int64 { return int64(t.bytes.Load()) }

// Read implements zfs.DigestRequest.Read. It leaves most of the time to streams while there are any.
func (t *Turn) Read(n int) error {
	t.bytes.Add(uint64(n))
	if worked := time.Since(t.working); worked >= workSlice {
		if t.gate.Traffic != nil && t.gate.Traffic.flows() {
			_ = loop.Sleep(t.ctx, restFactor*min(worked, 2*workSlice)) // it may have waited for the other host
		}
		t.working = time.Now()
	}
	return context.Cause(t.ctx)
}

// Leave ends the turn.
func (t *Turn) Leave() {
	t.cancel(nil)
	g := t.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running == t {
		g.running = nil
		close(t.left)
	} else {
		g.queue = slices.DeleteFunc(g.queue, func(q *Turn) bool { return q == t })
	}
	g.admit()
}
