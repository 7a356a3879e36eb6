package inventory

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Moment orders queries to the storage. It is a counter, because a clock could give two queries the
// same time.
type Moment uint64

var moments atomic.Uint64

// Now returns a Moment that is later than all previous ones. Call it before querying the storage.
func Now() Moment { return Moment(moments.Add(1)) }

// Lister lists the versions of a dataset.
type Lister interface {
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
}

// Catalog caches the list of a replica's snapshots and bookmarks. The worker, the cadence and
// retention all store their listings in it and read from it.
//
// They query the storage concurrently, so results arrive in any order. The result of the query that
// began last wins.
//
// The zero value is empty. Safe for concurrent use.
type Catalog struct {
	// Replica, if set, makes the catalog ignore the snapshots of other replicas. It must not change.
	Replica string

	mu       sync.Mutex
	versions zfs.History
	listed   Moment     // when the listing in versions was requested
	added    []addition // snapshots added after that
}

type addition struct {
	asked Moment
	zfs.Version
}

// Versions returns the last listing and the snapshots added since. The caller must not modify the
// slice.
func (c *Catalog) Versions() zfs.History {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.versions
}

// Read lists the dataset, updates the catalog, and returns a list that is at least as recent as the
// start of the call.
func (c *Catalog) Read(ctx context.Context, storage Lister, dataset string) (zfs.History, error) {
	asked := Now()
	list, err := storage.Versions(ctx, dataset)
	if err != nil {
		return nil, fmt.Errorf("list versions: %w", err)
	}
	if !c.Put(asked, list) {
		return nil, fmt.Errorf("another dataset has the name %s now: %w", dataset, zfs.ErrNotExist)
	}
	return c.Versions(), nil
}

// Put replaces the listing, unless the stored one was asked for later. Snapshots that were added
// with a later moment stay. It returns false for a listing of another replica.
func (c *Catalog) Put(asked Moment, list zfs.History) (own bool) {
	if c.Replica != "" && naming.OthersAmong(list, c.Replica) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if asked <= c.listed {
		return true
	}
	c.versions, c.listed = list, asked
	c.added = slices.DeleteFunc(c.added, func(a addition) bool { return a.asked < asked })
	for _, a := range c.added {
		c.extend(a.Version)
	}
	return true
}

// Add records one new snapshot, unless the stored listing was asked for later. It returns false for a
// snapshot of another replica.
func (c *Catalog) Add(asked Moment, v zfs.Version) (own bool) {
	if c.Replica != "" && naming.OthersAmong([]zfs.Version{v}, c.Replica) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if asked > c.listed {
		c.added = append(c.added, addition{asked, v})
		c.extend(v)
	}
	return true
}

func (c *Catalog) extend(v zfs.Version) {
	if _, known := c.versions.Find(v.GUID); !known {
		c.versions = append(slices.Clip(c.versions), v) // copy, because callers may still read the old slice
	}
}
