package replicate

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/inventory"
	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/internal/asof"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Worker reconciles one replica with its latest assignment. Run is called once; all other methods are
// safe for concurrent use.
type Worker struct {
	cfg  Config
	l    layout
	log  *slog.Logger
	wake chan struct{}
	jobs chan func(run context.Context)

	pruner  *retention.Pruner
	catalog inventory.Catalog
	tree    atomic.Pointer[surveyed]
	// stoppedTree is for TakeStoppedTree.
	stoppedTree atomic.Pointer[inventory.View]
	// onlyMembersIn is the epoch in which a former owner's tree had no dataset that is left out of the group.
	// surveyedIn is the epoch in which that was last examined.
	onlyMembersIn, surveyedIn atomic.Uint64
	uncopiedMembers           atomic.Pointer[asof.Journal]
	// until is state.lastToSend as of the present step.
	until        atomic.Uint64
	waitsForTurn atomic.Bool
	// unbound means that the replica's systemd target is known to have stopped.
	unbound atomic.Bool
	// shedding lets retention give up the snapshot that is being compared.
	shedding atomic.Bool
	// barrier is the text of state.barrier, for the requests of secondaries.
	barrier atomic.Value

	mu        sync.Mutex
	assigned  *tarnv1.Assignment
	view      view
	asked     requests
	copies    followers
	endSearch context.CancelFunc // ends the search for the share's users

	// Only the goroutine of Run uses the remaining fields.
	s        state
	begun    time.Time        // of the present round
	stale    bool             // facts have to be read again
	marked   inventory.Moment // when a demotion has marked the dataset, until the facts are read again; otherwise 0
	compare  bool             // a full compare was asked for
	failures map[kind]*failure
	rebound  bool // root was told of a mount, and of no unmount since
	refusal  *failure
	code     tarnv1.ReplicaErrorCode
	pull     *running
	comparer comparer
	readers  sync.WaitGroup // the goroutines of comparisons, also of those that were stopped
	feed     subscription
	resync   resync
	errorsOf map[string]string // by ID, errors of adopting or removing users' snapshots
	upkeep   upkeep
	key      keyWatch
	exports  exportResult
	brief    int // number of consecutive mounts that were lost soon after
	use      usage
	seek     bool // the dataset may have existed before, so search for a new name if it is missing
	last     *tarnv1.ReplicaReport
	// unfit is a snapshot for which the dataset had no room, and which the next pull offers to skip.
	unfit zfs.GUID
	size  measurement
}

// requests are the calls that the next round has to answer.
type requests struct {
	look, reexport bool
	listing        *propertyListing
}

// measurement says when the dataset's size was read, and how many bytes it has received since.
type measurement struct {
	at    time.Time
	since int64
}

// running is a pull in the background.
type running struct {
	cancel  context.CancelFunc
	done    chan pullResult // buffered: the goroutine never waits
	staging bool
}

type pullResult struct {
	step  stream.Step
	begun time.Time
	bytes int64
	// After a receive: got has the snapshots that arrived, or versions are all of the target.
	got      []zfs.Version
	versions []zfs.Version
	asked    inventory.Moment // when got or versions was listed
	err      error
	staging  bool
	// properties holds the share's properties, if they were requested from the replica named by
	// source.
	properties *stream.Properties
	askedAgain time.Time // when the request for them began, if that was after begun
	source     string
	// offered is true if the request offered to skip a snapshot.
	offered bool
	// until is Request.Until.
	until zfs.GUID
	// inquired is Request.Inquire.
	inquired []zfs.GUID
}

// NewWorker returns a worker, which is idle until Run and Assign are called. The error is
// zfs.ErrInvalid if a required field is missing or a name is invalid.
func NewWorker(cfg Config) (*Worker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg.Hooks, cfg.Team = cfg.Hooks.withDefaults(), cmp.Or(cfg.Team, &Team{})
	w := &Worker{
		cfg: cfg,
		l:   layout{pool: cfg.Pool, base: cfg.Base, share: cfg.ShareID, replica: cfg.ReplicaID, place: cfg.Place},
		log: cfg.Logger.With("share", cfg.ShareID, "replica", cfg.ReplicaID),
		s:   state{poolGUID: cfg.PoolGUID, unlisted: cfg.Lacks.HoldList, target: target{present: cfg.Targets != nil}}, wake: make(chan struct{}, 1), failures: map[kind]*failure{}, errorsOf: map[string]string{}, stale: true,
		jobs: make(chan func(context.Context)), copies: followers{byReplica: map[string]follower{}},
	}
	if w.pruner = w.newPruner(); cfg.Place != "" {
		w.catalog.Replica = cfg.ReplicaID
	}
	return w, nil
}

// newPruner returns the retention.Pruner for this replica.
func (w *Worker) newPruner() *retention.Pruner {
	return retention.New(retention.Config{
		Engine: w.cfg.Engine, Replica: w.cfg.ReplicaID, Dataset: w.l.dataset(), Inventory: w.cfg.Inventory,
		Catalog: &w.catalog, Recent: w.cfg.KeepRecent, Away: w.cfg.AwayBudget, Logger: w.log, Received: w.received, Evict: w.evict,
		NoHolds: w.l.place != "", Hold: w.cfg.Hold, Lent: w.indispensable, Clocks: w.cfg.Clocks, Earlier: w.earlier, Taken: w.taken,
		Gone: w.goneFromSource,
	})
}

// received returns the periods in which the dataset followed another replica, as of the last report.
func (w *Worker) received() retention.Periods {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view.received
}

// earlier returns the last transaction group before the dataset's adoption, as of the last report.
func (w *Worker) earlier() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view.earlier
}

// taken returns facts.taken as of the last report.
func (w *Worker) taken() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view.taken
}

// Dataset returns the name of the replica's dataset, which may not exist.
func (w *Worker) Dataset() string { return w.l.dataset() }

// Assign replaces the worker's assignment. It does not wait for the worker to act on it.
func (w *Worker) Assign(a *tarnv1.Assignment) {
	w.mu.Lock()
	if w.endSearch != nil && a.GetRole() != w.assigned.GetRole() {
		w.endSearch()
	}
	if startsEpisode(a, w.assigned) {
		w.cfg.Team.block(w.cfg.ReplicaID, time.Time{})
		w.cfg.Team.enter(w, firstStage(a, w.assigned))
	}
	w.assigned = proto.CloneOf(a)
	w.noteAssignment(a)
	if w.view.pull != nil {
		w.view.pull.SetRate(a.GetOptions().GetRateLimit())
	}
	w.mu.Unlock()
	w.poke()
}

// Look makes the worker read the replica's state from the storage again, after a change from outside.
func (w *Worker) Look() {
	w.mu.Lock()
	w.asked.look = true
	w.mu.Unlock()
	w.poke()
}

// Reexport makes the worker apply its export again. Call it when clients may have lost access.
func (w *Worker) Reexport() {
	w.mu.Lock()
	w.asked.reexport = true
	w.mu.Unlock()
	w.poke()
}

func (w *Worker) poke() { loop.Wake(w.wake) }

// Grant returns the permission of a peer host to pull from this replica, according to the assignment.
// The error is stream.ErrDenied if the host has no peer replica.
func (w *Worker) Grant(peerHostID string) (stream.Grant, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := stream.Grant{Dataset: w.l.dataset(), Epoch: w.assigned.GetEpoch(), Raw: w.assigned.GetEncrypted(), Flags: w.view.flags}
	g.Past, g.Properties, g.NoHolds, g.Confidential = w.past, w.serveProperties, w.l.place != "", w.cfg.PoolEncrypts
	g.Spare, g.Key, g.PoolHasAny = w.pruner.SpareBase, w.keyFor(peerHostID), w.cfg.Inventory.HasAny
	g.Verify, g.InPlace, g.Until = w.homeIn("", "").Verify, w.catalog.Replica, zfs.GUID(w.until.Load())
	if w.l.place != "" && !w.view.own { // another dataset may have the name
		return stream.Grant{}, fmt.Errorf("replica %s has not found its dataset: %w", w.cfg.ReplicaID, stream.ErrDenied)
	}
	if w.view.report == nil && w.cfg.PoolEncrypts && !g.Raw {
		return stream.Grant{}, fmt.Errorf("replica %s has not looked at its key yet: %w", w.cfg.ReplicaID, stream.ErrDenied)
	}
	if g.Blocks = new(w.view.blocks); w.assigned.GetRole() == tarnv1.Role_ROLE_ACTIVE {
		g.Comparisons = w.cfg.Comparisons
	}
	if demotes(w.assigned) {
		g.Stopping = w.catalog.Versions()
	}
	if w.view.report == nil {
		g.Refusal = fmt.Errorf("replica %s has not read its marks yet: %w", w.cfg.ReplicaID, stream.ErrNothing)
	}
	if w.view.report.GetStreamsStopped() {
		g.Refusal = fmt.Errorf("%w: its dataset has got an encryption key of its own", zfs.ErrStreamRefused)
	}
	if said := w.view.report; revertTarget(w.assigned) != 0 && (!said.GetReady() || said.GetObservedEpoch() != g.Epoch) {
		g.Epoch-- // the revert is not complete, so the data is still that of the previous epoch
	}
	if lacksSource(w.assigned) && g.Until == 0 {
		return stream.Grant{}, fmt.Errorf("replica %s has not found the last state to recover yet: %w", w.cfg.ReplicaID, stream.ErrDenied)
	}
	for _, p := range w.assigned.GetPeers() {
		if p.GetHostId() == peerHostID && (!p.GetOffsite() || w.view.mayLeaveSite || inventory.AssignedKind(w.assigned) == "") {
			g.Replicas = append(g.Replicas, p.GetReplicaId())
		}
	}
	if len(g.Replicas) == 0 {
		return stream.Grant{}, fmt.Errorf("host %s follows nothing of replica %s: %w", peerHostID, w.cfg.ReplicaID, stream.ErrDenied)
	}
	return g, nil
}

// Report returns the replica's report with the current lag and transfer progress. It returns nil
// before the first round after Assign.
func (w *Worker) Report() *tarnv1.ReplicaReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	v := &w.view
	if v.report == nil {
		return nil
	}
	r := proto.CloneOf(v.report)
	r.LostHead, r.Comparing = v.clock.lostHead, v.comparisonProgress()
	if v.pull != nil {
		r.Transfer = v.pull.Progress()
	}
	if r.GetObservedRole() != tarnv1.Role_ROLE_ACTIVE {
		r.SourceStop = w.cfg.Feed.Stopped(w.cfg.ShareID)
	}
	switch r.GetObservedRole() {
	case tarnv1.Role_ROLE_SECONDARY:
		v.addLag(r, time.Now())
		r.OutsideHours = w.cfg.Pace != nil && !w.cfg.Pace.Open(w.assigned)
	case tarnv1.Role_ROLE_ACTIVE:
		if t, ok := w.cfg.Cadence.Tracking(w.cfg.ReplicaID); ok && !t.Listed.IsZero() {
			r.DirtyBytes, r.UsedBytes = t.Dirty, t.Used
			if r.History != nil {
				r.History.Bytes = t.SnapshotsUsed
			}
			r.Idle = t.Idle && (r.GetInUse() == nil || r.GetIdle()) // see idleSincePreparing
		}
	}
	return r
}

// Preview returns the result that retention would have now under the policy of q. It changes nothing.
func (w *Worker) Preview(ctx context.Context, q *tarnv1.RetentionQuestion) (*tarnv1.RetentionPreview, error) {
	seen, err := w.cfg.Inventory.Whole(ctx)
	if err != nil {
		return nil, err
	}
	return w.pruner.Preview(ctx, w.newestAssignment(), q, seen)
}

// CountSnapshots is a short Preview from listings of the pool.
func (w *Worker) CountSnapshots(q *tarnv1.RetentionQuestion, versions inventory.Versions, seen *inventory.View) (total, going int) {
	return w.pruner.Count(w.newestAssignment(), q, versions.Of[w.Dataset()], seen)
}

func (w *Worker) newestAssignment() *tarnv1.Assignment {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.assigned
}

// backingOff reports whether an action must not be retried yet. An action that failed in the current
// round is not retried in it, even if its backoff has expired: with slow listings the round would
// never end, and the error would never be reported.
func (w *Worker) backingOff(k kind) bool {
	f := w.failures[k]
	return f != nil && (time.Now().Before(f.until) || f.last.After(w.begun))
}

func (w *Worker) failed(k kind, err error) {
	f := w.failures[k]
	if f == nil {
		f = &failure{}
		w.failures[k] = f
	}
	f.add(err, time.Now())
	if longest := w.longestBackoff(k); longest > 0 && f.until.After(f.last.Add(longest)) {
		f.until = f.last.Add(longest)
	}
	if k == doPullStaging && w.feed.follow != nil && w.s.news == 0 && f.tolerated() {
		f.until = f.last.Add(feedPatience) // followSource ends the backoff when a head is announced
	}
	code, sentence := explain(k, err)
	if !w.tolerates(f) {
		w.cfg.Hooks.Error(code)
	}
	if w.tolerates(f) || k == doClaim && f.count > 1 {
		w.log.Debug("waiting", "action", string(k), "err", err)
		return
	}
	w.log.Warn("action failed", "action", string(k), "attempt", f.count, "err", sentence)
}

// longestBackoff limits the pause before an action that clients wait for, since no event signals a repaired network or
// disk, or a path that has become free. It returns 0 for other actions.
func (w *Worker) longestBackoff(k kind) time.Duration {
	switch {
	case k == doClaim, k == doExport && HasEndpoint(w.s.a.GetExports()):
		return lookAgain
	case k == doExport:
		return 5 * lookAgain
	}
	return 0
}

func (w *Worker) phase(name string, begun time.Time) { w.cfg.Hooks.Phase(name, time.Since(begun)) }

func (w *Worker) newMarks(role string) inventory.Marks {
	a := w.s.a
	return inventory.Marks{Share: a.GetShareId(), Replica: a.GetReplicaId(), Role: role, Epoch: a.GetEpoch()}
}

// mountSeen records that the worker has just mounted or unmounted the dataset, so that older listings
// of the cadence are ignored.
func (w *Worker) mountSeen() { w.s.mountedAt = time.Now() }
