package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"tarn/agent/catalog"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// defaultRecent is how many of the newest replication snapshots stay whatever else
	// holds: enough for the control plane to learn a head and protect it on the other hosts
	// before they remove it.
	defaultRecent = 16
	// defaultAway is for how long a peer that is away keeps a snapshot here from being
	// removed. Then a bookmark takes its place: the peer goes on by an increment all the
	// same, and a peer that never comes back cannot fill the disk.
	defaultAway = 24 * time.Hour
	// refusedFor is how long a snapshot that the storage would not destroy is left alone.
	refusedFor = 10 * time.Minute
	// busyFor is refusedFor for a snapshot that is only in use.
	busyFor = 30 * time.Second
	// spareFor is how long a state stays that a user is about to go back to.
	spareFor = 5 * time.Minute
	// surveyAge is how old a look at the pool may be from which clones are read.
	surveyAge = 30 * time.Second
)

// Engine is the storage as retention needs it.
type Engine interface {
	SurveyEngine
	HoldLister
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	DestroySnapshots(ctx context.Context, dataset string, names ...string) error
	Release(ctx context.Context, tag string, snapshots ...string) error
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
}

// HoldLister lists the holds on a snapshot.
type HoldLister interface {
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
}

// Config of a Pruner. Engine, Replica, Dataset, Root and Logger are required.
type Config struct {
	Engine  Engine
	Replica string // id
	Dataset string // the replica's
	Root    string // the dataset above all replicas of the pool
	// Catalog has the dataset's versions. Nil: nobody else asks for them.
	Catalog *catalog.Catalog
	// Survey of the pool, shared by its replicas. Without one the storage itself has to
	// refuse to destroy what clones stand on.
	Survey *Survey
	// Received returns the periods in which the dataset followed another replica. It is called from
	// any goroutine. Nil: none.
	Received func() Periods
	// Evict takes snapshots that are in use away from clients; optional.
	Evict func(ctx context.Context, names []string)
	// Recent replication snapshots stay whatever else holds; 0: 16.
	Recent int
	// Away is how long a peer that does not ask keeps its base from being removed; then a
	// bookmark takes its place. 0: 24 hours.
	Away   time.Duration
	Logger *slog.Logger
}

// Pruner decides which snapshots of one replica stay, and removes the others. Its methods
// are for one goroutine, but for Preview and Spare, which are safe beside them. Only Spare
// changes a decision: after a restart it lists more, once.
type Pruner struct {
	cfg  Config
	born time.Time // for the monotonic clock

	unknown unknownReplicas
	// refused are snapshots that could not be destroyed.
	refused map[zfs.GUID]refusal
	// holds are as last listed. A snapshot with as many as then has the same ones, as far
	// as doing nothing goes; before anything is done they are read again.
	holds map[zfs.GUID]holds
	// listed is when all of them were.
	listed time.Time

	mu       sync.Mutex
	calendar calendar
	last     lastRun
	spared   map[zfs.GUID]time.Time // until when
}

type refusal struct {
	until time.Time
	why   string
}

// lastRun is what a preview needs to know of the last run.
type lastRun struct {
	at      time.Time
	unknown map[string]bool
	stuck   map[zfs.GUID]string
}

// Outcome is what a run did and found.
type Outcome struct {
	// Left are the versions of the dataset afterwards.
	Left zfs.History
	// Holds counts the holds that it found by kind: step, last, divergent or foreign.
	Holds map[string]int
	// Retained sums up what is left; its time is zero if the run failed before that.
	Retained Retained
	// Unknown is how many holds were released whose replicas nobody has known for an hour.
	Unknown int
	// Destroyed is how many versions went.
	Destroyed int
	// Refused tells for each snapshot that would not go why: held, clones, busy or error.
	Refused []string
}

// New returns the pruner of one replica. It starts nothing.
func New(cfg Config) *Pruner {
	cfg.Catalog = cmp.Or(cfg.Catalog, new(catalog.Catalog))
	if cfg.Recent <= 0 {
		cfg.Recent = defaultRecent
	}
	if cfg.Away <= 0 {
		cfg.Away = defaultAway
	}
	return &Pruner{cfg: cfg, born: time.Now(), refused: map[zfs.GUID]refusal{}, spared: map[zfs.GUID]time.Time{}}
}

// Idle reports whether a run would have nothing to do, by the catalog and the clones in a listing
// of the pool. The outcome is complete if it has not.
func (p *Pruner) Idle(ctx context.Context, a *tarnv1.Assignment, seen Listing) (o Outcome, idle bool, err error) {
	now := time.Now()
	if now.Sub(p.listed) > refusedFor {
		// As many holds as before may be others' by now.
		p.holds, p.listed = nil, now
	}
	o.Left = p.cfg.Catalog.Versions()
	in, err := p.gather(ctx, a, o.Left, seen.clonesOf(p.cfg.Dataset), now)
	if err != nil {
		return o, false, err
	}
	v := in.decide()
	if !v.idle() {
		return o, false, nil
	}
	p.conclude(in, v, &o)
	return o, true, nil
}

// Spare keeps a snapshot for some minutes, in which an assignment that needs it may arrive.
func (p *Pruner) Spare(guid zfs.GUID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spared[guid] = time.Now().Add(spareFor)
}

// protect adds the spared snapshots to a set.
func (p *Pruner) protect(set map[zfs.GUID]bool) map[zfs.GUID]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.spared, func(_ zfs.GUID, until time.Time) bool { return time.Now().After(until) })
	for guid := range p.spared {
		set[guid] = true
	}
	return set
}

// HoldsChanged tells the pruner that somebody else has set or released holds.
func (p *Pruner) HoldsChanged() { p.holds = nil }

// Run removes what does not have to stay. versions are the dataset's, listed a moment ago.
// Bookmarks are made first, then holds are released, then snapshots are destroyed: a crash
// in between leaves too much, never too little. The outcome of a run that failed says how
// far it got.
func (p *Pruner) Run(ctx context.Context, a *tarnv1.Assignment, versions zfs.History) (Outcome, error) {
	o, now := Outcome{Left: versions}, time.Now()
	clones, err := p.clones(ctx, now)
	if err != nil {
		return o, err
	}
	in, err := p.gather(ctx, a, versions, clones, now)
	if err != nil {
		return o, err
	}
	v := in.decide()
	if len(v.release)+len(v.convert) > 0 {
		// What is let go of is decided on holds of this moment.
		p.holds = nil
		if in.tags, in.late, err = p.tags(ctx, versions); err != nil {
			return o, err
		}
		v = in.decide()
	}
	if v, err = p.convert(ctx, in, v); err != nil {
		return o, err
	}
	p.conclude(in, v, &o)
	if err := p.letGo(ctx, v, &o); err != nil {
		return o, err
	}
	if len(v.release)+len(v.convert)+len(v.cursors) > 0 {
		// That took its time: what is destroyed is looked at again.
		if versions, err = p.versions(ctx); err != nil {
			return o, err
		}
	}
	return o, p.destroy(ctx, still(v.destroy, versions), &o)
}

func (p *Pruner) versions(ctx context.Context) (zfs.History, error) {
	return p.cfg.Catalog.Read(ctx, p.cfg.Engine, p.cfg.Dataset)
}

// clones are the datasets that stand on snapshots of this one, by the snapshot's name.
func (p *Pruner) clones(ctx context.Context, now time.Time) (map[string][]string, error) {
	if p.cfg.Survey == nil {
		return nil, nil
	}
	seen, err := p.cfg.Survey.Since(ctx, now.Add(-surveyAge))
	return seen.clonesOf(p.cfg.Dataset), err
}

// assigned is what the assignment says about retention here.
func (p *Pruner) assigned(a *tarnv1.Assignment, versions zfs.History, clones map[string][]string, rules policy) input {
	if p.cfg.Received != nil {
		rules.received = p.cfg.Received()
	}
	in := input{
		versions: versions, self: p.cfg.Replica, protected: p.protect(Protected(a)), fixed: fixed(a), users: users(a),
		following: a.GetRole() == tarnv1.Role_ROLE_SECONDARY, recent: p.cfg.Recent * Leisure(a, len(versions)),
		policy: rules, now: p.now(versions.Newest().Creation), clones: clones,
	}
	in.awaited = awaited(a.GetPeers(), versions, in.now)
	for _, peer := range a.GetPeers() {
		in.peers = append(in.peers, peer.GetReplicaId())
	}
	return in
}

// Leisure says how many times as long retention may wait between two runs, since each run lists a long
// history several times. As many times as many recent snapshots stay.
func Leisure(a *tarnv1.Assignment, versions int) int {
	if a.GetKeep() == nil {
		return 1
	}
	return min(1+versions/64, 4)
}

// now is the time to which the ages of snapshots are counted.
func (p *Pruner) now(newest time.Time) time.Time {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calendar.now(newest, now.Round(0), now.Sub(p.born))
}

// gather reads what retention follows from.
func (p *Pruner) gather(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, clones map[string][]string, now time.Time) (input, error) {
	in := p.assigned(a, versions, clones, policyOf(a.GetKeep()))
	var err error
	if in.tags, in.late, err = p.tags(ctx, versions); err != nil {
		return in, err
	}
	known := map[string]bool{in.self: true}
	for _, p := range in.peers {
		known[p] = true
	}
	in.unknown, in.stuck = p.unknown.note(owners(versions, in.tags), known, now), map[zfs.GUID]string{}
	for guid, r := range p.refused {
		if now.Before(r.until) {
			in.stuck[guid] = r.why
		} else {
			delete(p.refused, guid)
		}
	}
	return in, nil
}

// conclude sums up what stays.
func (p *Pruner) conclude(in input, v verdict, o *Outcome) {
	now := time.Now()
	o.Holds, o.Retained = holdKinds(in.tags), retained(in, v, now)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = lastRun{at: now, unknown: in.unknown, stuck: in.stuck}
}

// convert makes bookmarks in the place of bases of peers that are away. Where there can
// be none, as on a pool without that feature, the snapshots and their holds stay, and
// what else there is to do is decided anew.
func (p *Pruner) convert(ctx context.Context, in input, v verdict) (verdict, error) {
	before := len(in.stuck)
	for _, c := range v.convert {
		for _, replica := range c.replicas {
			err := p.cfg.Engine.Bookmark(ctx, c.of.FullName(), p.cfg.Dataset+"#"+naming.Cursor(c.of.GUID, replica))
			if errors.Is(err, zfs.ErrUnsupported) {
				p.leaveAlone(c.of, err)
				in.stuck[c.of.GUID] = err.Error()
				break
			}
			if err != nil {
				return v, fmt.Errorf("bookmark for a peer that is away: %w", err)
			}
			p.cfg.Logger.Info("a peer is away: a bookmark takes its snapshot's place", "peer", replica, "snapshot", c.of.Name)
		}
	}
	if len(in.stuck) > before {
		return in.decide(), nil
	}
	return v, nil
}

// letGo releases holds and removes cursors. What has gone by now is let go of.
func (p *Pruner) letGo(ctx context.Context, v verdict, o *Outcome) error {
	for _, r := range v.release {
		err := p.cfg.Engine.Release(ctx, r.tag, p.cfg.Dataset+"@"+r.name)
		if err != nil && !errors.Is(err, zfs.ErrNotExist) {
			return fmt.Errorf("release hold: %w", err)
		}
	}
	o.Unknown = v.stale
	for _, c := range v.cursors {
		err := p.cfg.Engine.DestroyBookmark(ctx, c.FullName())
		if err != nil && !errors.Is(err, zfs.ErrNotExist) {
			return fmt.Errorf("remove forgotten cursor: %w", err)
		}
	}
	return nil
}

// still are those of list that have their name and their GUID.
func still(list []zfs.Version, versions zfs.History) []zfs.Version {
	var same []zfs.Version
	for _, v := range list {
		if x, ok := versions.Named(v.Name); ok && x.GUID == v.GUID {
			same = append(same, v)
		}
	}
	return same
}
