package pools

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/inventory"
	"tarn/internal/loop"
	"tarn/zfs"
)

// Fencer is an engine whose datasets other programs can mount; see zfs.Host.
type Fencer interface {
	Writable(ctx context.Context) ([]string, error)
	FenceWritable(ctx context.Context, name string) error
}

const (
	// closeEvery is the interval at which a Closer looks at the mounts.
	closeEvery = 2 * time.Second
	// closeAfter is how long a replica may be open without a right. An owner gets its lease in that time after most boots,
	// and a worker ends its own mount.
	closeAfter = 3 * time.Second
	// closeAtOnce is how many datasets of a pool are fenced concurrently.
	closeAtOnce = 16
	// closingTold is how long a Closing that has succeeded is remembered.
	closingTold = 24 * time.Hour
)

// Closing is the last fence of a replica that had a writable mount without a right.
type Closing struct {
	Dataset string
	At      time.Time
	// Error is set while the dataset may still take writes.
	Error string
}

// Closer keeps the replicas of a pool closed that the host may not write, also when another program mounts them. It goes
// by the marks of the datasets, so it needs no assignment and no leader. It leaves backups alone. It runs commands only
// when the pool appears, and for a writable mount that it does not know.
type Closer struct {
	Storage Fencer
	Pool    *inventory.Pool
	// GUID returns that of the pool, or 0 while it cannot be used.
	GUID func() zfs.GUID
	// Entitled returns true for the datasets that may be written now, and false for the other assigned ones. It has each
	// under its name and under its replica's id.
	Entitled func() map[string]bool
	// Closed is called after each attempt to fence a dataset.
	Closed func(dataset string, err error)
	Log    *slog.Logger

	// Only the goroutine of Run uses these.
	surveyed zfs.GUID
	unlocked map[string]bool      // the replicas that had readonly=off when the pool appeared, until they are dealt with
	since    map[string]time.Time // when each dataset was first seen open without a right
	foreign  map[string]bool      // those of them that are no replicas

	mu       sync.Mutex
	closings map[string]Closing
}

// Run looks at the pool until ctx ends.
func (c *Closer) Run(ctx context.Context) error {
	c.since, c.foreign = map[string]time.Time{}, map[string]bool{}
	for failing := false; ; {
		err := c.look(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			c.Log.Warn("writable mounts of replicas without a right could not be looked for", "pool", c.Pool.Name(), "err", err)
		}
		if failing = err != nil; loop.Sleep(ctx, closeEvery) != nil {
			return nil
		}
	}
}

// Closings returns the recent ones, by name.
func (c *Closer) Closings() []Closing {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Values(c.closings), func(a, b Closing) int { return cmp.Compare(a.Dataset, b.Dataset) })
}

func (c *Closer) look(ctx context.Context) error {
	if err := c.survey(ctx); err != nil || c.surveyed == 0 {
		return err
	}
	writable, err := c.Storage.Writable(ctx)
	if err != nil {
		return err
	}
	due := c.overdue(writable)
	if len(due) == 0 {
		return nil
	}
	seen, err := c.Pool.Only(ctx, due...)
	if err != nil {
		return err
	}
	var group errgroup.Group
	group.SetLimit(closeAtOnce)
	for _, name := range slices.Backward(due) { // in a tree, children first
		d := seen.Named(name)
		_, mounted := slices.BinarySearch(writable, name)
		c.foreign[name] = d == nil || !c.isGuarded(*d)
		if delete(c.unlocked, name); !c.foreign[name] && (mounted || !d.ReadOnly) {
			group.Go(func() error { return c.close(ctx, *d, mounted) })
		}
	}
	return group.Wait()
}

// survey finds the replicas that a plain zfs mount would open, once for each pool that appears.
func (c *Closer) survey(ctx context.Context) error {
	guid := c.GUID()
	if guid == c.surveyed || guid == 0 {
		c.surveyed = guid
		return nil
	}
	seen, err := c.Pool.Whole(ctx)
	if err != nil {
		return err
	}
	c.surveyed, c.unlocked = guid, map[string]bool{}
	for _, d := range seen.All {
		if c.foreign[d.Name] = !c.isGuarded(d); !c.foreign[d.Name] && !d.ReadOnly {
			c.unlocked[d.Name] = true
		}
	}
	return nil
}

// isGuarded reports whether a dataset is a replica that needs a right to be written.
func (c *Closer) isGuarded(d zfs.Dataset) bool {
	return replicaOf(d, c.Pool.Base) != "" && inventory.KindOf(d) == ""
}

// overdue returns, sorted, the datasets that have been open without a right for closeAfter, and are not known to be
// foreign. It forgets all that are closed or entitled.
func (c *Closer) overdue(writable []string) (due []string) {
	entitled, open := c.Entitled(), map[string]time.Time{}
	maps.DeleteFunc(c.unlocked, func(name string, _ bool) bool { return entitled[name] })
	for _, name := range slices.AppendSeq(slices.Clone(writable), maps.Keys(c.unlocked)) {
		if !entitled[name] && strings.HasPrefix(name, c.Pool.Name()+"/") && !strings.Contains(name, "@") {
			open[name] = cmp.Or(c.since[name], time.Now())
		}
	}
	c.since = open
	maps.DeleteFunc(c.foreign, func(name string, _ bool) bool {
		_, assigned := entitled[name] // it may have been adopted since
		return assigned || open[name].IsZero()
	})
	for name, since := range open {
		if !c.foreign[name] && time.Since(since) >= closeAfter {
			due = append(due, name)
		}
	}
	c.forgetClosings(entitled)
	slices.Sort(due)
	return due
}

// forgetClosings drops those that are old, or no longer true.
func (c *Closer) forgetClosings(entitled map[string]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.closings, func(name string, last Closing) bool {
		return entitled[name] || time.Since(last.At) > closingTold || last.Error != "" && c.since[name].IsZero()
	})
}

// close fences a replica, unless it has got its right while others were fenced, or has it under a former name. mounted
// means that it has a writable mount, and not only readonly=off.
func (c *Closer) close(ctx context.Context, d zfs.Dataset, mounted bool) error {
	name := d.Name
	if entitled := c.Entitled(); entitled[name] || entitled[replicaOf(d, c.Pool.Base)] {
		return nil
	}
	err := c.Storage.FenceWritable(ctx, name)
	c.Closed(name, err)
	if !mounted || errors.Is(err, context.Canceled) {
		return err
	}
	now := Closing{Dataset: name, At: time.Now()}
	if err != nil {
		now.Error = err.Error()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Error == "" || c.closings[name].Error == "" {
		c.Log.Warn("a replica was mounted writable, and this host has no right to write it: it is fenced", "dataset", name, "err", err)
	}
	if c.closings == nil {
		c.closings = map[string]Closing{}
	}
	c.closings[name] = now
	return nil
}
