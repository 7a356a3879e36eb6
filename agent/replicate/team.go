package replicate

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"tarn/agent/inventory"
	"tarn/internal/loop"
)

// stage is a member's position in the pause of a promotion.
type stage int

// A demotion passes from told to marked. A new owner passes from starting to exporting, until it is served.
const (
	outside stage = iota
	told
	looked
	unmounted
	measured
	marked
	starting
	mounting
	exporting
)

const (
	// stagePatience is how long members wait for the others while none advances. Before they have stopped it is
	// mountedPatience, since their leases are ending.
	stagePatience   = 10 * time.Second
	mountedPatience = 2 * time.Second
	// MemberPatience is how long a tree may stand still before a member without an error is taken for broken.
	MemberPatience = 2 * time.Minute
)

// Team makes the workers of a tree on one pool go through a promotion together, so that they share commands and
// transaction groups. A single share is a team of one. It only decides when a worker acts, never which action is safe.
// The zero value is ready for use, and safe for concurrent use.
type Team struct {
	mu       sync.Mutex
	stages   map[*Worker]stage
	counts   [exporting + 1]int
	largest  int           // the most members that were in one pause
	changed  chan struct{} // closed when a stage has lost its last member
	advanced time.Time
	mounted  time.Time
	blocked  map[string]time.Time // by replica: from when on a failure counts
	resting  map[*Worker]bool     // they wait for the end of the start
	finals   *finals              // the snapshots that have not been ordered yet
	listed   *treeListing         // the last one of the pause

	clearUntil time.Time // see askToClear
}

// finals are the final snapshots of one call.
type finals struct {
	names []string
	turn  loop.Turn // guards taken and err
	taken bool
	err   error
}

// treeListing is a listing of a tree that has all changes from before asked. view is nil if it has failed.
type treeListing struct {
	asked inventory.Moment
	done  chan struct{}
	view  *inventory.View
}

// advance notes that a member has made progress by an action.
func (t *Team) advance(k kind) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.advanced = time.Now(); k == doMount {
		t.mounted = t.advanced
	}
}

// Exported notes that a member has made progress by an export at the service address.
func (t *Team) Exported() { t.advance(doExport) }

// size returns the number of members, as far as promotions have shown it.
func (t *Team) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.largest
}

// sinceMount returns the time since a member was last mounted.
func (t *Team) sinceMount() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.mounted)
}

// Stalled returns how long no member has made progress, counted from begun at the earliest.
func (t *Team) Stalled(begun time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return min(time.Since(begun), time.Since(t.advanced))
}

// enter puts a member at a stage.
func (t *Team) enter(w *Worker, s stage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.move(w, s)
}

// move is enter for a caller that holds t.mu.
func (t *Team) move(w *Worker, to stage) {
	if t.stages == nil {
		t.stages, t.resting, t.changed = map[*Worker]stage{}, map[*Worker]bool{}, make(chan struct{})
	}
	from := t.stages[w]
	if delete(t.stages, w); to != outside {
		t.stages[w], t.advanced = to, time.Now()
		t.counts[to]++
		t.largest = max(t.largest, len(t.stages))
	}
	if len(t.stages) == 0 {
		t.listed = nil
	}
	if from == outside {
		return
	}
	if t.counts[from]--; t.counts[from] == 0 {
		close(t.changed)
		t.changed = make(chan struct{})
		for other := range t.resting {
			other.poke()
		}
		clear(t.resting)
	}
}

// reach moves a member on to a later stage, and reports whether it did.
func (t *Team) reach(w *Worker, s stage) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stages[w]
	moves := at != outside && at < s && (at >= starting) == (s >= starting) // a new assignment may have begun the other kind
	if moves {
		t.move(w, s)
	}
	return moves
}

// meet is reach, and then waits for the other members.
func (t *Team) meet(ctx context.Context, w *Worker, s stage) {
	for waits := t.reach(w, s); waits && ctx.Err() == nil; {
		changed, left := t.awaited(w, s)
		if waits = left > 0; waits {
			select {
			case <-ctx.Done():
			case <-changed:
			case <-time.After(left):
			}
		}
	}
}

// awaited returns how much longer the members before a stage are waited for. Afterwards they go on alone.
func (t *Team) awaited(w *Worker, s stage) (changed <-chan struct{}, left time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stages[w] != s || slices.Max(t.counts[:s]) == 0 {
		return nil, 0
	}
	if left = stagePatience; s == looked {
		left = mountedPatience
	}
	if left -= time.Since(t.advanced); left <= 0 {
		for late, at := range t.stages {
			if at < s {
				t.move(late, outside)
			}
		}
	}
	return t.changed, left
}

// snapshot takes a member's final snapshot in one call with the others. If that fails, each takes its own.
func (t *Team) snapshot(ctx context.Context, w *Worker, name string) error {
	t.mu.Lock()
	t.finals = cmp.Or(t.finals, &finals{turn: loop.NewTurn()})
	batch := t.finals
	batch.names = append(batch.names, name)
	t.mu.Unlock()
	t.meet(ctx, w, measured)
	err := t.takeOnce(ctx, w, batch)
	if err != nil && len(batch.names) > 1 {
		return w.cfg.Engine.Snapshot(ctx, name)
	}
	return err
}

// takeOnce has the first caller take the snapshots of a batch. All callers get its result.
func (t *Team) takeOnce(ctx context.Context, w *Worker, batch *finals) error {
	batch.turn.Lock()
	defer batch.turn.Unlock()
	if !batch.taken {
		batch.taken = true
		t.mu.Lock()
		t.finals = nil
		t.mu.Unlock()
		batch.err = w.cfg.Engine.Snapshot(ctx, batch.names...)
	}
	return batch.err
}

// listing returns a listing that has begun after since, and calls list unless another member has done that. It returns
// nil if the listing fails or keeps the member waiting, and to a member that goes on alone: each of those would list anew.
func (t *Team) listing(w *Worker, since inventory.Moment, list func() (*inventory.View, error)) *inventory.View {
	t.mu.Lock()
	if t.stages[w] == outside {
		t.mu.Unlock()
		return nil
	}
	lists := t.listed == nil || t.listed.asked < since
	if lists {
		t.listed = &treeListing{asked: inventory.Now(), done: make(chan struct{})}
	}
	shared := t.listed
	t.mu.Unlock()
	if lists {
		if view, err := list(); err == nil {
			shared.view = view
		}
		close(shared.done)
	}
	select {
	case <-shared.done:
		return shared.view
	case <-time.After(stagePatience):
		return nil
	}
}

// starts reports whether clients still wait for members after a promotion. If so, w is woken when that ends.
func (t *Team) starts(w *Worker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.Max(t.counts[starting:]) == 0 || time.Since(t.advanced) >= stagePatience {
		return false
	}
	t.resting[w] = true
	return true
}

// moves reports whether members are in the pause of a promotion.
func (t *Team) moves() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.stages) > 0 && time.Since(t.advanced) < stagePatience
}

// block records from when on a member counts as blocked. The zero time means never.
func (t *Team) block(replicaID string, from time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.blocked == nil {
		t.blocked = map[string]time.Time{}
	}
	if t.blocked[replicaID] = from; from.IsZero() {
		delete(t.blocked, replicaID)
	}
}

// Blocked returns the replicas that refuse their assignments or keep failing. Waiting for another member does not count.
func (t *Team) Blocked() (replicaIDs []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, from := range t.blocked {
		if !time.Now().Before(from) {
			replicaIDs = append(replicaIDs, id)
		}
	}
	return replicaIDs
}
