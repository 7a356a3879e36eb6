package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// defaultRecent is how many of the newest replication snapshots are always kept. It leaves the
	// control plane enough time to learn of a head and protect it on the other hosts before they
	// remove it.
	defaultRecent = 16
	// defaultAway is how long an absent peer's hold keeps a snapshot. After that a bookmark replaces
	// the snapshot: the peer can still continue incrementally, and a peer that never returns cannot
	// fill the disk.
	defaultAway = 24 * time.Hour
	// refusedFor is the delay before retrying a snapshot that the storage refused to destroy.
	refusedFor = 10 * time.Minute
	// busyFor replaces refusedFor if the snapshot was only busy.
	busyFor = 30 * time.Second
	// spareFor is how long Spare protects a snapshot that a user is about to revert to.
	spareFor = 5 * time.Minute
	// spareBaseFor is how long SpareBase protects one. It is short, since the snapshot may keep deleted files.
	spareBaseFor = time.Minute
	// holdsAge is how long the holds of a snapshot count as unchanged while their number is.
	holdsAge = time.Hour
	// clonesAge is the maximum age of the view from which clones are read.
	clonesAge = 30 * time.Second
)

// Engine is the storage interface that retention needs.
type Engine interface {
	HoldLister
	Destroyer
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	Release(ctx context.Context, tag string, snapshots ...string) error
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
}

// HoldLister lists the holds on a snapshot.
type HoldLister interface {
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
}

// Config configures a Pruner. Engine, Replica, Dataset and Logger are required.
type Config struct {
	Engine  Engine
	Replica string // id
	Dataset string // the replica's
	// Catalog caches the dataset's versions and may be shared with other code. If it is nil, the
	// Pruner uses a private one.
	Catalog *inventory.Catalog
	// Inventory is that of the dataset's pool. If it is nil, retention does not know of clones and relies on the
	// storage refusing to destroy their origins.
	Inventory *inventory.Pool
	// Received returns the periods in which the dataset followed another replica. It is called from
	// any goroutine. Nil: none.
	Received func() Periods
	// Earlier returns the last transaction group before the dataset's adoption, or 0. It is called from any
	// goroutine. Optional.
	Earlier func() uint64
	// Taken is like Earlier, for snapshots that stay whatever the assignment says.
	Taken func() uint64
	// Gone returns the snapshots of people and of other tools that the active replica has said it lacks. It is called
	// from any goroutine. Optional.
	Gone func() map[zfs.GUID]bool
	// Clocks is shared by the host's replicas. Optional.
	Clocks *Clocks
	// Evict ends clients' use of the named snapshots, so that they can be destroyed. Optional.
	Evict func(ctx context.Context, names []string)
	// Recent is how many of the newest replication snapshots are always kept. 0 means 16.
	Recent int
	// Away is how long the base of a peer that does not pull is kept as a snapshot. After that a
	// bookmark replaces it. 0 means 24 hours.
	Away time.Duration
	// NoHolds means that bookmarks stand in for the holds of peers, and that an active replica is to have
	// no hold of its own.
	NoHolds bool
	// Lent returns the snapshots that recoveries are fetching from this host, and the instant of a group.
	// It is called from any goroutine. Optional.
	Lent func() []zfs.GUID
	// Hold returns the limits on an off-site host, and is nil on others. It is called from any goroutine.
	Hold   func() Hold
	Logger *slog.Logger
}

// Pruner decides which snapshots of one replica stay, and removes the others. Preview, List and Spare may be
// called from any goroutine, the other methods from only one. Apart from the effect of Spare, losing
// its state in a restart only costs one round of extra listings.
type Pruner struct {
	cfg  Config
	born time.Time // for the monotonic clock

	unknown unknownReplicas
	// refused are snapshots that could not be destroyed.
	refused map[zfs.GUID]refusal
	// holds caches the last listing of holds. A snapshot with an unchanged number of holds is assumed
	// to have the same ones, but holds are listed again before any is released.
	holds map[zfs.GUID]holds
	// listed is when the holds cache was last discarded because of its age.
	listed time.Time

	mu       sync.Mutex
	calendar calendar
	last     lastRun
	spared   map[zfs.GUID]time.Time // until when
	doomed   zfs.History            // they are being destroyed
	repeats  map[pair]bool          // whether the two have the same files
}

type refusal struct {
	until time.Time
	why   string
}

// lastRun is the state of the last run that Preview needs.
type lastRun struct {
	at      time.Time
	unknown map[string]bool
	stuck   map[zfs.GUID]string
}

// Outcome is the result of a retention run.
type Outcome struct {
	// Left are the versions of the dataset afterwards.
	Left zfs.History
	// Holds counts the holds that it found by kind: step, last, divergent or foreign.
	Holds map[string]int
	// Retained summarizes the snapshots. Its time is zero if the run failed before it reached a
	// decision.
	Retained Retained
	// Unknown counts the released holds of replicas that had been unknown for an hour.
	Unknown int
	// Destroyed counts the versions that were destroyed.
	Destroyed int
	// Refused has one reason for each snapshot that could not be destroyed: held, clones, busy or
	// error.
	Refused []string
}

// New returns the pruner of one replica. It starts nothing.
func New(cfg Config) *Pruner {
	cfg.Catalog = cmp.Or(cfg.Catalog, new(inventory.Catalog))
	if cfg.Recent <= 0 {
		cfg.Recent = defaultRecent
	}
	if cfg.Away <= 0 {
		cfg.Away = defaultAway
	}
	return &Pruner{cfg: cfg, born: time.Now(), refused: map[zfs.GUID]refusal{}, spared: map[zfs.GUID]time.Time{}}
}

// Idle reports whether Run would have nothing to do, judging by the catalog and the clones in a view of
// the pool. The outcome is complete only if idle is true.
func (p *Pruner) Idle(ctx context.Context, a *tarnv1.Assignment, seen *inventory.View) (o Outcome, idle bool, err error) {
	now := time.Now()
	if now.Sub(p.listed) > holdsAge {
		// Expire the cache: a snapshot may have different holds although their number is unchanged.
		p.holds, p.listed = nil, now
	}
	o.Left = p.cfg.Catalog.Versions()
	in, err := p.gather(ctx, a, o.Left, seen.Clones(p.cfg.Dataset), now)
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

// Spare keeps a snapshot for some minutes, in which an assignment or a hold for it may arrive. It returns false if the
// snapshot is being destroyed.
func (p *Pruner) Spare(guid zfs.GUID) bool { return p.spare(guid, time.Now().Add(spareFor)) }

// SpareBase is Spare for the snapshot with which a new copy begins.
func (p *Pruner) SpareBase(guid zfs.GUID) bool { return p.spare(guid, time.Now().Add(spareBaseFor)) }

func (p *Pruner) spare(guid zfs.GUID, until time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if until.After(p.spared[guid]) {
		p.spared[guid] = until
	}
	_, late := p.doomed.Find(guid)
	return !late
}

// doom returns the snapshots of list that are not spared, and makes Spare fail for them until the next call.
func (p *Pruner) doom(list []zfs.Version) []zfs.Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.doomed = slices.DeleteFunc(slices.Clone(list), func(v zfs.Version) bool { return time.Now().Before(p.spared[v.GUID]) })
	return p.doomed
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

// HoldsChanged invalidates the cache of holds. Call it after placing or releasing holds outside the
// Pruner.
func (p *Pruner) HoldsChanged() { p.holds = nil }

// Run destroys the snapshots that need not be kept. versions must be a fresh listing of the dataset.
// Run creates bookmarks first, then releases holds, then destroys snapshots, so a crash in between
// keeps too much, never too little. If Run fails, the outcome shows how far it got.
func (p *Pruner) Run(ctx context.Context, a *tarnv1.Assignment, versions zfs.History) (Outcome, error) {
	o, now := Outcome{Left: versions}, time.Now()
	clones, err := p.clones(ctx)
	if err != nil {
		return o, err
	}
	in, err := p.gather(ctx, a, versions, clones, now)
	if err != nil {
		return o, err
	}
	v := in.decide()
	if len(v.release)+len(v.convert) > 0 {
		// Never release a hold on the basis of cached data.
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
	if err := p.releaseObsolete(ctx, v, &o); err != nil {
		return o, err
	}
	if len(v.release)+len(v.convert)+len(v.cursors) > 0 {
		// Those steps took time, so verify names and GUIDs again before destroying.
		if versions, err = p.versions(ctx); err != nil {
			return o, err
		}
	}
	return o, p.destroy(ctx, a, Expired, stillPresent(v.destroy, versions), &o)
}

func (p *Pruner) versions(ctx context.Context) (zfs.History, error) {
	return p.cfg.Catalog.Read(ctx, p.cfg.Engine, p.cfg.Dataset)
}

// clones returns the clones of the dataset's snapshots, by snapshot name.
func (p *Pruner) clones(ctx context.Context) (map[string][]string, error) {
	if p.cfg.Inventory == nil {
		return nil, nil
	}
	seen, err := p.cfg.Inventory.Datasets(ctx, clonesAge, p.cfg.Dataset)
	if err != nil {
		return nil, fmt.Errorf("list clones: %w", err)
	}
	return seen.Clones(p.cfg.Dataset), nil
}

// inputFromAssignment builds the part of the input that needs no call to the storage.
func (p *Pruner) inputFromAssignment(a *tarnv1.Assignment, versions zfs.History, clones map[string][]string, now time.Time) input {
	var received Periods
	if p.cfg.Received != nil {
		received = p.cfg.Received()
	}
	in := input{
		versions: versions, self: p.cfg.Replica, protected: p.protect(Protected(a)), fixed: fixed(a), users: users(a),
		following: a.GetRole() == tarnv1.Role_ROLE_SECONDARY, recent: p.cfg.Recent * Leisure(a, len(versions)),
		policy: policyOf(a.GetKeep(), now, received), now: now, clones: clones, inherited: inherited(a, versions, now),
		awaited: awaited(slices.Concat(a.GetPeers(), a.GetInheritance().GetCopies()), versions, now),
	}
	if p.cfg.Earlier != nil && (a.GetKeepsEarlier() || now.Before(a.GetKeepsEarlierUntil().AsTime())) {
		in.earlier = p.cfg.Earlier()
	}
	if p.cfg.Gone != nil {
		in.gone = p.cfg.Gone()
	}
	if p.cfg.Taken != nil {
		in.earlier = max(in.earlier, p.cfg.Taken())
	}
	if p.cfg.Lent != nil {
		for _, guid := range p.cfg.Lent() {
			in.fixed[guid], in.protected[guid] = true, true
		}
	}
	if p.cfg.Hold != nil {
		in.hold = new(p.cfg.Hold())
	}
	for _, peer := range a.GetPeers() {
		in.peers = append(in.peers, peer.GetReplicaId())
	}
	if in.noHolds = p.cfg.NoHolds; in.noHolds {
		in.bookmarked = bookmarked(versions, in.peers, versions.Newest().Creation.Add(-p.cfg.Away))
	}
	return in
}

// History returns the snapshots that stay when the dataset is given back: those that the policy keeps,
// those from before the adoption, and inherited ones.
func (p *Pruner) History(a *tarnv1.Assignment, versions zfs.History) map[zfs.GUID]bool {
	in := p.inputFromAssignment(a, versions, nil, p.now(versions))
	kept := Kept(a.GetKeep(), versions, in.now, false)
	for _, v := range versions {
		kept[v.GUID] = kept[v.GUID] || v.CreateTXG <= in.earlier || in.inherited[v.GUID]
	}
	return kept
}

// bookmarked returns the snapshots, taken after since, on which a peer has a bookmark. A peer can continue
// from the bookmark alone, but after a failover this replica needs the snapshot to follow that peer.
func bookmarked(versions zfs.History, peers []string, since time.Time) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{}
	for _, v := range versions {
		if slices.Contains(peers, naming.CursorOwner(v)) && v.Creation.After(since) {
			set[v.GUID] = true
		}
	}
	return set
}

// now returns the time against which snapshot ages are measured.
func (p *Pruner) now(versions zfs.History) time.Time {
	wall := p.cfg.Clocks.now()
	unchecked, recently := p.cfg.Clocks.unchecked()
	p.mu.Lock()
	p.calendar.alone = unchecked
	trusted := p.calendar.now(witness(versions, wall), wall, time.Since(p.born))
	p.mu.Unlock()
	switch {
	case p.cfg.Clocks.Disputed() || unchecked && recently:
		return NoAge
	case p.cfg.Hold != nil:
		return p.cfg.Hold().Now
	}
	return trusted
}

// gather builds the complete input of a decision, including holds, unknown replicas and earlier
// failures.
func (p *Pruner) gather(ctx context.Context, a *tarnv1.Assignment, versions zfs.History, clones map[string][]string, now time.Time) (input, error) {
	in := p.inputFromAssignment(a, versions, clones, p.now(versions))
	var err error
	if in.tags, in.late, err = p.tags(ctx, versions); err != nil {
		return in, err
	}
	in.awaitTargets(a.GetPeers())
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

// conclude writes the run's summary to o and saves the state that Preview needs.
func (p *Pruner) conclude(in input, v verdict, o *Outcome) {
	now := time.Now()
	o.Holds, o.Retained = holdKinds(in.tags), retained(in, v, now)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = lastRun{at: now, unknown: in.unknown, stuck: in.stuck}
}

// convert creates the bookmarks that replace the bases of absent peers. If the pool does not support
// bookmarks, those snapshots and their holds stay, and convert returns a new verdict.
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

// releaseObsolete releases the verdict's holds and destroys its cursor bookmarks. It ignores any that
// no longer exist.
func (p *Pruner) releaseObsolete(ctx context.Context, v verdict, o *Outcome) error {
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

// stillPresent returns the snapshots of list that appear in versions with the same name and GUID.
func stillPresent(list []zfs.Version, versions zfs.History) []zfs.Version {
	var same []zfs.Version
	for _, v := range list {
		if x, ok := versions.Named(v.Name); ok && x.GUID == v.GUID {
			same = append(same, v)
		}
	}
	return same
}
