package lease

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	tarnv1 "tarn/proto/tarn/v1"

	"golang.org/x/sync/errgroup"
)

// Renewer asks the leader for the lease. An error means that nothing was granted
// as far as this host can know.
type Renewer interface {
	RenewLease(ctx context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error)
}

// Guard enforces the end of leases when the agent cannot. *Deadman is one.
type Guard interface {
	// Arm returns nil once the guard has confirmed all of armed. The deadlines are
	// instants of the Keeper's clock; a later one replaces an earlier one.
	Arm(ctx context.Context, armed []Armed) error
	// Disarm takes back targets that are known to be unreachable for writers.
	Disarm(targets ...Target)
}

// Share is a right to write that this host wants: it owns the share under epoch.
type Share struct {
	ShareID, ReplicaID string
	Epoch              uint64
	// Target is what the guard has to fence when the right ends.
	Target Target
}

// Config of a Keeper. Renewer, HostID, SessionID, Every and Margin are required.
type Config struct {
	HostID    string
	SessionID string
	Renewer   Renewer
	// Guard, if set, must confirm a deadline before the lease counts.
	Guard Guard
	// Every is the time between renewals: 50 ms or more, at most a third of the
	// lease less the margin.
	Every time.Duration
	// Margin before the lease's end at which this host stops by itself: what
	// unexporting and unmounting may take. 50 ms or more.
	Margin time.Duration
	// Clock gives instants; BootTime when unset.
	Clock func() time.Duration
	// Beat, if set, is told that a round of one of the Keeper's loops begins: BeatWatch or
	// BeatRenewals.
	Beat func(loop string)
	// Renewed, if set, is told the result of each renewal of a share: renewed, partial,
	// failed, stale, unguarded or another_life.
	Renewed func(result string)
	// AnotherLife, if set, is called once, when the leader has answered that another copy
	// of this agent goes on with the session. All rights are gone then, for good.
	AnotherLife func()
	// Moved, if set, is told how many shares were gained and lost, under the
	// Keeper's lock: it must not block nor call the Keeper.
	Moved  func(gained, lost int)
	Logger *slog.Logger
}

// What Config.Beat is told.
const (
	BeatWatch    = "lease"
	BeatRenewals = "lease renewals"
)

const shortest = 50 * time.Millisecond

func (c Config) validate() error {
	switch {
	case c.Renewer == nil || c.HostID == "" || c.SessionID == "":
		return errors.New("lease keeper needs a renewer, a host id and a session id")
	case c.Every < shortest:
		return fmt.Errorf("lease renewal every %s: want %s or more", c.Every, shortest)
	case c.Margin < shortest:
		return fmt.Errorf("lease margin %s: want %s or more", c.Margin, shortest)
	}
	return nil
}

// Keeper holds the host's lease. Safe for concurrent use.
type Keeper struct {
	config Config
	kick   chan struct{}

	mu      sync.Mutex
	holder  *Holder
	held    map[string]bool          // as last announced
	lacking map[string]Share         // wanted and not held, as last announced
	changed map[string]chan struct{} // who waits for a replica to be gained or lost
	nonce   uint64
	heard   bool   // Want has been called: the leader knows the session
	token   []byte // of the last answer that arrived, for the next request
	grace   time.Duration
}

// NewKeeper returns a Keeper that holds nothing until Run.
func NewKeeper(config Config) (*Keeper, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	if config.Clock == nil {
		config.Clock = BootTime
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	if config.Beat == nil {
		config.Beat = func(string) {}
	}
	if config.Renewed == nil {
		config.Renewed = func(string) {}
	}
	if config.AnotherLife == nil {
		config.AnotherLife = func() {}
	}
	if config.Moved == nil {
		config.Moved = func(int, int) {}
	}
	return &Keeper{
		config:  config,
		kick:    make(chan struct{}, 1),
		holder:  NewHolder(config.Margin),
		held:    map[string]bool{},
		lacking: map[string]Share{},
		changed: map[string]chan struct{}{},
	}, nil
}

// Want replaces the set of shares that this host asks for. What is no longer in
// it, or is there under another epoch, is not held any more when Want returns;
// its target stays armed until Settled or its deadline.
func (k *Keeper) Want(shares []Share) {
	k.mu.Lock()
	news := k.holder.Want(shares)
	k.heard = true
	clear(k.lacking)
	k.announce()
	k.announceOf(maps.Keys(k.holder.wanted))
	for id := range k.changed {
		if _, wanted := k.holder.wanted[id]; !wanted {
			delete(k.changed, id)
		}
	}
	k.mu.Unlock()
	k.guardEnded(context.Background())
	if news {
		k.renewSoon()
	}
}

// Change is Want for a part of the set: the shares before are replaced by those after. It costs
// the same among any number of others. Call it only after a Want.
func (k *Keeper) Change(before, after []Share) {
	k.mu.Lock()
	news := k.holder.Change(before, after)
	touched := map[string]bool{}
	for _, s := range slices.Concat(before, after) {
		touched[s.ReplicaID] = true
	}
	k.announceOf(maps.Keys(touched))
	k.mu.Unlock()
	k.guardEnded(context.Background())
	if news {
		k.renewSoon()
	}
}

// Settled says that target cannot be written here any more: unmounted, or
// read-only in another role. The guard may forget it, unless the share is wanted
// (again): then what was said is of the past, and the deadline stands.
func (k *Keeper) Settled(target Target) {
	if k.config.Guard == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.holder.wants(target) {
		return
	}
	// Under the lock, so that no newly wanted share is armed before it.
	k.config.Guard.Disarm(target)
}

// Release gives up everything for good and lets Held be false from now on. The
// guard keeps its deadlines until Settled.
func (k *Keeper) Release() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.holder.Release()
	k.announce()
}

// Held reports whether the replica may be writable under epoch at this moment.
func (k *Keeper) Held(shareID, replicaID string, epoch uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.holder.Held(shareID, replicaID, epoch, k.config.Clock())
}

// Changed returns a channel that is closed when a replica is gained or lost next. Take it
// before asking Held, or a change in between is missed, and anew after each Want.
func (k *Keeper) Changed(replicaID string) <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.changed[replicaID] == nil {
		k.changed[replicaID] = make(chan struct{})
	}
	return k.changed[replicaID]
}

// Forget closes the channel of a replica that has left the host.
func (k *Keeper) Forget(replicaID string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.wake(replicaID)
}

// Deadline returns the instant of the Keeper's clock at which the first of the
// held leases ends, the margin not taken off; false when none is held.
func (k *Keeper) Deadline() (time.Duration, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.holder.deadline(k.config.Clock())
}

// Count returns how many shares are held.
func (k *Keeper) Count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.holder.held(k.config.Clock()))
}

// Grace is how long the control plane goes on waiting after the end of a lease, by its last
// answer; 0 while that is not known.
func (k *Keeper) Grace() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.grace
}

// Run renews and watches until ctx ends, then releases everything and returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	k.mu.Lock()
	k.holder.beat = 0 // the time since Resume is no pause
	k.mu.Unlock()
	k.look()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return k.watch(ctx) })
	group.Go(func() error { return k.renewals(ctx) })
	defer k.Release()
	return group.Wait()
}

// watch looks often enough that a missed look is a pause worth distrusting.
func (k *Keeper) watch(ctx context.Context) error {
	timer := time.NewTimer(k.step())
	defer timer.Stop()
	for {
		k.config.Beat(BeatWatch)
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			timer.Reset(k.look())
		}
	}
}

func (k *Keeper) step() time.Duration { return min(k.config.Every/2, k.config.Margin/4) }

// look notes the time, distrusts everything after a pause, announces what
// expired, and returns when to look again.
func (k *Keeper) look() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.config.Clock()
	if pause := k.holder.Look(now); pause > 0 {
		k.config.Logger.Warn("agent was paused; leases need a fresh renewal", "pause", pause)
		k.renewSoon()
	}
	k.announce()
	return k.holder.next(now, k.step())
}

// announce wakes who waits for what is held now and was not, or the other way round. The caller
// has the lock.
func (k *Keeper) announce() {
	k.announceOf(maps.Keys(k.held))
	k.announceOf(maps.Keys(k.holder.grants))
}

// announceOf does so for some replicas: one new share must not cost a look at all.
func (k *Keeper) announceOf(replicas iter.Seq[string]) {
	now, gained, lost := k.config.Clock(), 0, 0
	for id := range replicas {
		g, ok := k.holder.grants[id]
		held := ok && k.holder.valid(g, now)
		k.noteLack(id, held)
		switch {
		case held == k.held[id]:
			continue
		case held:
			k.held[id] = true
			gained++
		default:
			delete(k.held, id)
			lost++
		}
		k.wake(id)
	}
	if gained > 0 || lost > 0 {
		k.config.Moved(gained, lost)
	}
}

func (k *Keeper) noteLack(id string, held bool) {
	if s, wanted := k.holder.wanted[id]; wanted && !held {
		k.lacking[id] = s
	} else {
		delete(k.lacking, id)
	}
}

// wake tells who waits for a replica.
func (k *Keeper) wake(id string) {
	if waiting, ok := k.changed[id]; ok {
		close(waiting)
		delete(k.changed, id)
	}
}

func (k *Keeper) renewSoon() {
	select {
	case k.kick <- struct{}{}:
	default:
	}
}
