package gluster

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/export"
	"tarn/agent/mirror"
	tarnv1 "tarn/proto/tarn/v1"
)

const slots = 3

const (
	empty    = tarnv1.SlotState_SLOT_STATE_UNSPECIFIED
	marking  = tarnv1.SlotState_SLOT_STATE_MARKING
	filling  = tarnv1.SlotState_SLOT_STATE_FILLING
	complete = tarnv1.SlotState_SLOT_STATE_COMPLETE
	leaving  = tarnv1.SlotState_SLOT_STATE_LEAVING
)

// part is a job of a replica that has a goroutine of its own, so that it delays no other job.
type part int

const (
	partBrick part = iota
	partAudit
	partPort
	partRoot
	partOwn
	partService
	partHealer
	partLookup
	parts
)

// String returns the name of the part's files.
func (p part) String() string {
	return [parts]string{"brick", "audit", "port", "root", "own", "service", "healer", "lookup"}[p]
}

// replica runs the programs of one replica. Its parts wait for conditions on the fields below mu.
// Methods that only read those fields expect the caller to hold mu.
type replica struct {
	config                *Config
	ports                 *ports
	log                   *slog.Logger
	id, share, mountpoint string
	dir, logs             string // below runRoot, and below the data directory
	outdated              outdated
	saving                sync.Mutex // held while saveOutvoted copies

	// These belong to the Engine.
	stop     context.CancelFunc // nil until run is called
	removed  bool
	done     chan struct{}
	leftover error // of run; valid when done is closed

	mu       sync.Mutex
	changed  chan struct{}      // closed and replaced by each update
	want     *tarnv1.Assignment // replaced, never modified; without the lease
	slot     int                // the replica's own, or -1
	leaseEnd time.Duration      // the latest that was assigned
	refused  []*tarnv1.RuleError

	ready      bool   // the brick's directory exists
	rooted     uint64 // the applied revision of Assignment.root
	barrier    string
	port       uint16
	answering  [slots]string // the replica whose brick answers in each slot
	settled    [slots]bool   // it has done so for settleTime
	late       [slots]bool   // its answer to the last ping is late
	pairs      [slots]pair   // by the slot that is absent
	clients    map[part]*client
	healers    int              // the connections of all hosts' healers to the brick
	healing    int              // those of them that are past calmTime
	refusals   int              // the replies that wait in stopHeals
	service    *tarnv1.Endpoint // the service address that may be up
	addressUp  bool
	visitors   []string       // the NFS clients that are connected to it
	former     []string       // those of its former owner
	audited    *tarnv1.Mirror // the mirror for which backlogs were counted
	backlogs   []backlog
	suspects   []entry // the names that a head has tried to heal
	full       bool
	outvoted   *int32
	failures   [parts]failure
	lastServed time.Time // when a report last found nothing missing
}

func newReplica(e *Engine, mountpoint string, a *tarnv1.Assignment) *replica {
	id := a.GetReplicaId()
	return &replica{
		config: &e.config, ports: &e.ports, log: e.config.Logger.With("share", a.GetShareName(), "replica", id),
		id: id, share: a.GetShareId(), mountpoint: mountpoint,
		dir: filepath.Join(runDir(e.config.DataDir), id), logs: filepath.Join(stateDir(e.config.DataDir), id),
		done: make(chan struct{}), changed: make(chan struct{}), slot: -1, clients: map[part]*client{}, lastServed: time.Now(),
	}
}

// assign makes a the wanted state.
func (r *replica) assign(a *tarnv1.Assignment) {
	want := proto.CloneOf(&tarnv1.Assignment{
		Mirror: a.GetMirror(), Established: a.GetEstablished(), Suspended: a.GetSuspended(), Exports: a.GetExports(), Root: a.GetRoot(),
	})
	end := time.Duration(want.GetExports().GetLeaseEnd())
	if want.Exports != nil {
		want.Exports.LeaseEnd, want.Exports.FormerClients = 0, nil
	}
	if r.holds(func() bool { return proto.Equal(want, r.want) && (end == 0 || end == r.leaseEnd) }) {
		return
	}
	r.update(func() {
		if !proto.Equal(want, r.want) {
			r.want, r.refused = want, export.RefusedRules(want.GetExports())
			r.slot, _ = mirror.Slot(want.GetMirror(), r.id)
		}
		if end != 0 || want.GetExports().GetService() == nil {
			r.leaseEnd, r.former = end, a.GetExports().GetFormerClients()
		}
	})
}

// run serves the replica until ctx ends. Then it kills the heads, and only after them the rest.
func (r *replica) run(ctx context.Context) {
	rest, stop := context.WithCancel(context.WithoutCancel(ctx))
	var heads, others sync.WaitGroup
	others.Go(func() { r.keep(rest, partBrick, func() bool { return r.slot >= 0 }, r.runBrick) })
	others.Go(func() { r.keep(rest, partAudit, func() bool { return r.ready }, r.audit) })
	others.Go(func() {
		r.keep(rest, partPort, func() bool { return r.state(r.slot) == complete && r.port == 0 }, r.takePort)
	})
	others.Go(func() {
		r.keep(rest, partRoot, func() bool { return r.rootPending() && r.ready && r.hasQuorum() && !r.want.GetSuspended() }, r.changeRoot)
	})
	others.Go(func() { r.keep(rest, partHealer, r.needsHealer, r.runHealer) })
	others.Go(func() { r.keep(rest, partLookup, r.reachedAll, r.healNames) })
	others.Go(func() { r.trimLogs(rest) })
	for i := range slots {
		others.Go(func() { r.watchSlot(rest, i) })
		others.Go(func() { r.watchPair(rest, i) })
	}
	heads.Go(func() { r.keep(ctx, partOwn, func() bool { return r.mayServe() && r.port != 0 }, r.runOwnHead) })
	heads.Go(func() {
		r.keep(ctx, partService, func() bool { return r.mayServe() && r.want.GetExports().GetService() != nil }, r.runServiceHead)
	})
	heads.Wait()
	stop()
	others.Wait()
	r.ports.release(r.port)
	r.leftover = dismantle(context.WithoutCancel(ctx), r.dir)
}

// keep calls run whenever wanted holds, and cancels it when wanted no longer does. After a failure it
// pauses, for longer each time.
func (r *replica) keep(ctx context.Context, p part, wanted func() bool, run func(context.Context) error) {
	for delay := time.Duration(0); r.await(ctx, wanted); {
		began := time.Now()
		life, cancel := r.while(ctx, wanted)
		err := r.makeDirs()
		if err == nil {
			err = run(life)
		}
		if err == nil || life.Err() != nil {
			err, delay = nil, 0
		} else if delay = min(2*delay+100*time.Millisecond, 5*time.Second); time.Since(began) > time.Minute {
			delay = 0
		}
		r.setFailure(p, err)
		pause(life, delay)
		if life.Err() != nil {
			r.setFailure(p, nil)
		}
		cancel()
	}
}

func (r *replica) makeDirs() error {
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	return os.MkdirAll(r.logs, 0o700)
}

// update calls change under mu, and wakes all waiters.
func (r *replica) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	close(r.changed)
	r.changed = make(chan struct{})
}

// locked calls read under mu.
func (r *replica) locked(read func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	read()
}

// holds evaluates a condition under mu.
func (r *replica) holds(condition func() bool) (ok bool) {
	r.locked(func() { ok = condition() })
	return ok
}

// await waits until a condition holds. It returns false if ctx ends first.
func (r *replica) await(ctx context.Context, condition func() bool) bool {
	for ctx.Err() == nil {
		var changed chan struct{}
		if r.holds(func() bool { changed = r.changed; return condition() }) {
			return true
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
	return false
}

// awaitFor is await with a time limit.
func (r *replica) awaitFor(ctx context.Context, limit time.Duration, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return r.await(ctx, condition)
}

// while returns a context that ends when a condition no longer holds.
func (r *replica) while(ctx context.Context, condition func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		r.await(ctx, func() bool { return !condition() })
		cancel()
	}()
	return ctx, cancel
}

// pause waits for a time. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// state returns the state of a slot; that of slot -1 is empty.
func (r *replica) state(slot int) tarnv1.SlotState {
	if slot < 0 || r.want == nil {
		return empty
	}
	return r.want.GetMirror().GetSlots()[slot].GetState()
}

// inUse reports whether the brick of a slot may run.
func (r *replica) inUse(slot int) bool { return r.state(slot) != empty && r.state(slot) != marking }

// member returns the replica of a slot that is in use, and "" for any other slot.
func (r *replica) member(slot int) string {
	if !r.inUse(slot) {
		return ""
	}
	return r.want.GetMirror().GetSlots()[slot].GetReplicaId()
}

// reached reports whether the brick of a slot answers.
func (r *replica) reached(slot int) bool { return r.inUse(slot) && r.answering[slot] == r.member(slot) }

func (r *replica) reachedAll() bool { return r.reached(0) && r.reached(1) && r.reached(2) }

func (r *replica) quorum() int { return int(r.want.GetMirror().GetQuorum()) }

func (r *replica) hasQuorum() bool {
	return r.inUse(r.slot) && r.usable(r.reached) >= r.quorum() && r.pairOf(r.reached).differs == nil
}

func (r *replica) shouldServe() bool { return r.state(r.slot) == complete && !r.want.GetSuspended() }

// mayServe reports whether heads may run. The first waits for the root directory's owner and mode.
func (r *replica) mayServe() bool {
	return r.shouldServe() && r.ready && r.hasQuorum() && (len(r.heads()) > 0 || !r.rootPending() && r.agree(r.reached))
}

func (r *replica) needsHealer() bool {
	return r.ready && r.inUse(r.slot) && (r.inUse((r.slot+1)%slots) || r.inUse((r.slot+2)%slots))
}
