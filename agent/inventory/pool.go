// Package inventory answers the question which datasets a pool has, and whose they are.
//
// A Pool lists the agent's base and the datasets in place with one command for each kind of listing, and shares the
// result among all readers. It runs no command while the kernel's counters show that the pool is unchanged. Each result
// is dated and must not be modified. It may be outdated as soon as it is returned, so receives and destructive
// steps check their dataset again by themselves.
package inventory

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/zfs"
)

const (
	// Fresh is the maximum age that asks for a listing with all changes from before the call.
	Fresh time.Duration = 0
	// forgetAfter is how long a dataset stays in the listings after a reader has last asked for it.
	forgetAfter = 10 * time.Minute
	// maxRoots limits the names in one command. With more, the whole pool is listed.
	maxRoots = 500
)

// Engine is the part of the storage that a Pool reads.
type Engine interface {
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
	AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error)
}

// Pool is the inventory of one pool. It is safe for concurrent use.
type Pool struct {
	// Base is the agent's dataset, POOL/BASE.
	Base   string
	lister lister

	mu    sync.Mutex
	asked map[string]time.Time // when each dataset outside of Base was last asked for

	datasets, whole shared[*View]
	versions        shared[map[string][]zfs.Version]
	properties      shared[map[string]zfs.Properties]

	aboveMu sync.Mutex
	above   zfs.Memo[[]zfs.Dataset]
}

// New returns the inventory of the pool of base. It lists nothing yet.
func New(e Engine, base string) *Pool {
	l, together := e.(lister)
	if !together {
		l = inTurn{e}
	}
	p := &Pool{Base: base, lister: l, asked: map[string]time.Time{}, whole: shared[*View]{always: true}}
	for _, turn := range []*chan struct{}{&p.datasets.turn, &p.whole.turn, &p.versions.turn, &p.properties.turn} {
		*turn = make(chan struct{}, 1)
	}
	return p
}

// Name returns the pool's name.
func (p *Pool) Name() string { return strings.SplitN(p.Base, "/", 2)[0] }

// Datasets returns a view that is at most maxAge old. It covers the base and the named datasets, with all below them.
func (p *Pool) Datasets(ctx context.Context, maxAge time.Duration, names ...string) (*View, error) {
	return undated(p.datasets.get(ctx, p, maxAge, names, func(ctx context.Context, roots []string) (*View, error) { return p.Only(ctx, roots...) }))
}

// Whole returns a fresh view of all datasets of the pool. Calls that wait together share it.
func (p *Pool) Whole(ctx context.Context) (*View, error) {
	return undated(p.whole.get(ctx, p, Fresh, nil, func(ctx context.Context, _ []string) (*View, error) { return p.Only(ctx, p.Name()) }))
}

// Only returns a fresh view of a few datasets, and of all below them. It is not shared.
func (p *Pool) Only(ctx context.Context, names ...string) (_ *View, err error) {
	begun, list := time.Now(), []zfs.Dataset(nil)
	if len(names) > 0 {
		list, err = p.lister.DatasetsOf(ctx, p.tops(names))
	}
	return newView(p.Base, begun, list), err
}

// Versions are the snapshots and bookmarks of datasets, by name.
type Versions struct {
	Asked Moment
	Of    map[string][]zfs.Version
}

// Versions is like Datasets, for snapshots and bookmarks.
func (p *Pool) Versions(ctx context.Context, maxAge time.Duration, names ...string) (Versions, error) {
	d, err := p.versions.get(ctx, p, maxAge, names, p.lister.VersionsOf)
	return Versions{d.asked, d.value}, err
}

// HasAny reports whether a dataset of the pool has one of these snapshots, or a bookmark of it. The listing may be a minute old.
func (p *Pool) HasAny(ctx context.Context, guids []zfs.GUID) (bool, error) {
	if len(guids) == 0 {
		return false, nil
	}
	all, err := p.Versions(ctx, time.Minute, p.Name())
	for _, versions := range all.Of {
		if slices.ContainsFunc(versions, func(v zfs.Version) bool { return slices.Contains(guids, v.GUID) }) {
			return true, nil
		}
	}
	return false, err
}

// Properties is like Datasets, for all properties.
func (p *Pool) Properties(ctx context.Context, maxAge time.Duration, names ...string) (map[string]zfs.Properties, error) {
	return undated(p.properties.get(ctx, p, maxAge, names, func(ctx context.Context, roots []string) (map[string]zfs.Properties, error) {
		return p.lister.PropertiesOf(ctx, roots)
	}))
}

// Exports returns a fresh listing of sharenfs and sharesmb for one tree. It is not shared.
func (p *Pool) Exports(ctx context.Context, root string) (map[string]zfs.Properties, error) {
	return p.lister.PropertiesOf(ctx, []string{root}, zfs.PropShareNFS, zfs.PropShareSMB)
}

// Property returns a fresh listing of one property, for root and the datasets below it.
func (p *Pool) Property(ctx context.Context, root, name string) (map[string]zfs.Properties, error) {
	return p.lister.PropertiesOf(ctx, []string{root}, name)
}

// Changes returns the result of zfs.Host.Changes for the pool.
func (p *Pool) Changes() zfs.Revision { return p.lister.Changes(p.Name()) }

// Above returns a fresh listing of the pool's top dataset, which comes first, and of those parents of the named
// datasets that are not named themselves.
func (p *Pool) Above(ctx context.Context, names []string) ([]zfs.Dataset, error) {
	wanted := map[string]bool{}
	for _, name := range names {
		for _, parent := range Parents(name) {
			wanted[parent] = true
		}
	}
	for _, name := range names {
		delete(wanted, name)
	}
	sorted := append([]string{p.Name()}, slices.Sorted(maps.Keys(wanted))...)
	p.aboveMu.Lock()
	defer p.aboveMu.Unlock()
	return p.above.Get(p.lister.Revision(p.Name()), sorted, func() ([]zfs.Dataset, error) { return p.topAnd(ctx, sorted) })
}

// topAnd lists the named datasets, of which the first is the pool's top dataset.
func (p *Pool) topAnd(ctx context.Context, names []string) (all []zfs.Dataset, _ error) {
	for some := range slices.Chunk(names, maxRoots) {
		list, err := p.lister.Each(ctx, some)
		if all = append(all, list...); err != nil || len(all) == 0 || all[0].Name != p.Name() {
			return nil, cmp.Or(err, zfs.ErrPoolUnavailable)
		}
	}
	return all, nil
}

// Parents returns the datasets above one, without the pool's top dataset.
func Parents(dataset string) (names []string) {
	for name := path.Dir(dataset); strings.Contains(name, "/"); name = path.Dir(name) {
		names = append(names, name)
	}
	return names
}

// ask adds datasets to all later listings.
func (p *Pool) ask(names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, name := range names {
		if !strings.HasPrefix(name, p.Base+"/") && strings.HasPrefix(name+"/", p.Name()+"/") && zfs.ValidateDataset(name) == nil {
			p.asked[name] = now
		}
	}
}

// roots returns the datasets from which the next listing starts.
func (p *Pool) roots() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.asked, func(_ string, at time.Time) bool { return time.Since(at) > forgetAfter })
	return p.tops(append(slices.Collect(maps.Keys(p.asked)), p.Base))
}

// tops returns, sorted, those of the names that lie below none of the others.
func (p *Pool) tops(names []string) []string {
	all := slices.Compact(slices.Sorted(slices.Values(names)))
	tops := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return covers(all, path.Dir(name)) })
	if len(tops) > maxRoots {
		return []string{p.Name()}
	}
	return tops
}

// covers reports whether a dataset is one of the sorted roots, or lies below one.
func covers(roots []string, name string) (found bool) {
	for ; !found && name != "." && name != "/"; name = path.Dir(name) {
		_, found = slices.BinarySearch(roots, name)
	}
	return found
}
