package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// markReplica is the user property that makes a dataset one of tarn's replicas,
// when it is set locally.
const markReplica = "tarn:replica"

// Replicas are those that are assigned to the host.
type Replicas interface {
	Datasets() map[string]bool  // that somebody takes care of
	Tended(dataset string) bool // somebody does at this moment
	Revision() uint64           // of the assignments, or of earlier ones; 0: none are known yet
}

// Orphans finds datasets that carry a replica's mark and are assigned to nobody:
// left by a forced removal, or by a control plane restored from a backup. They
// are taken out of reach and told, never destroyed: nobody asked for that.
type Orphans struct {
	Storage  replicate.Engine
	Exports  replicate.Exporter
	Roots    map[string]string // by pool: the dataset above all replicas
	Replicas Replicas
	Wake     <-chan struct{}           // has Run look again
	Told     func()                    // hears that there may be something new to Tell
	Leased   func(dataset string) bool // it may be written now; nil: none may
	// Endpoints returns the replica of each mountpoint that has an address of its own. Optional.
	Endpoints func(context.Context) (map[string]string, error)
	Log       *slog.Logger

	mu    sync.Mutex
	found map[string]int
	told  map[string]bool
	// copies are divergent copies of replicas that are not assigned here; swept: they
	// are known of all pools.
	copies []*tarnv1.DivergentCopy
	// unknown are the orphans themselves, as their marks say.
	unknown []*tarnv1.UnknownReplica
	swept   bool
	under   uint64 // the revision that they were looked for under
}

// maxUnknown bounds what a report tells of datasets that are assigned to nobody.
const maxUnknown = 4000

// Tell puts into a report the divergent copies that no replica on this host has, and the
// datasets of replicas that are not assigned here, as last seen, and if all pools have been
// looked through.
func (o *Orphans) Tell(req *tarnv1.ReportRequest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	req.OrphanedCopies, req.UnknownReplicas = o.copies, o.unknown
	req.OrphansKnown, req.OrphansRevision = o.swept, o.under
}

// Divergent are the copies that tell tells of.
func (o *Orphans) Divergent() []*tarnv1.DivergentCopy {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.copies
}

// Counts are the orphans by pool, as last seen.
func (o *Orphans) Counts() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.found)
}

// sweepEvery is how often datasets are looked through without being asked.
const sweepEvery = 10 * time.Minute

// sweepShare bounds what looking costs where assignments change all the time: one part in
// so many of the time.
const sweepShare = 20

// Run looks for orphans when it is woken, and now and then, until ctx ends; never before the
// assignments are known, when everything would be one.
func (o *Orphans) Run(ctx context.Context) error {
	ticker := time.NewTicker(sweepEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-o.Wake:
		case <-ticker.C:
		}
		if o.Replicas.Revision() == 0 {
			continue
		}
		begun := time.Now()
		if err := o.Sweep(ctx); err != nil && ctx.Err() == nil {
			o.Log.Warn("datasets could not be looked through", "err", err)
		}
		o.Told()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(sweepShare * time.Since(begun)):
		}
	}
}

// Sweep looks through all pools once.
func (o *Orphans) Sweep(ctx context.Context) error {
	found, told := map[string]int{}, map[string]bool{}
	problems := []error{o.closeEndpoints(ctx)}
	var copies []*tarnv1.DivergentCopy
	var unknown []*tarnv1.UnknownReplica
	swept, under := true, o.Replicas.Revision()
	for pool, root := range o.Roots {
		list, err := o.Storage.Datasets(ctx, root)
		if errors.Is(err, zfs.ErrNotExist) {
			swept = false
			continue
		}
		if err != nil {
			swept, problems = false, append(problems, err)
			continue
		}
		taken := o.Replicas.Datasets()
		copies = append(copies, unassignedCopies(list, root, taken)...)
		found[pool] = 0
		for _, d := range list {
			if isReplica(d, root) && !taken[d.Name] {
				found[pool]++
				unknown = append(unknown, replicate.UnknownOf(d))
				if o.Replicas.Tended(d.Name) { // since the listing, and its worker may have exported it; or by one that has yet to end
					continue
				}
				told[d.Name] = true
				problems = append(problems, o.hide(ctx, d))
			}
		}
	}
	if len(unknown) > maxUnknown {
		problems = append(problems, fmt.Errorf("%d datasets are assigned to nobody; the control plane is told of %d", len(unknown), maxUnknown))
		unknown = unknown[:maxUnknown]
	}
	o.mu.Lock()
	o.found, o.told, o.copies, o.unknown, o.swept, o.under = found, told, copies, unknown, swept, under
	o.mu.Unlock()
	return errors.Join(problems...)
}

// closeEndpoints ends those of replicas that have left the host. A replica whose dataset was lost
// cannot do that itself, and its address and VLAN may be given out again.
func (o *Orphans) closeEndpoints(ctx context.Context) error {
	if o.Endpoints == nil {
		return nil
	}
	replicas, err := o.Endpoints(ctx)
	roots := slices.Collect(maps.Values(o.Roots))
	for mountpoint, id := range replicas {
		if !slices.ContainsFunc(roots, func(root string) bool { return o.Replicas.Tended(path.Join(root, id)) }) {
			err = errors.Join(err, o.Exports.Remove(ctx, mountpoint))
		}
	}
	return err
}

// isReplica tells a replica's own dataset from staging, divergent copies and
// what is not ours. Only local marks count: streams and parents bring others'.
func isReplica(d zfs.Dataset, root string) bool {
	mark := d.User[markReplica]
	return mark.Source == zfs.SourceLocal && path.Dir(d.Name) == root && mark.Value == path.Base(d.Name) &&
		!strings.HasPrefix(path.Base(d.Name), ".")
}

func (o *Orphans) hide(ctx context.Context, d zfs.Dataset) error {
	o.mu.Lock()
	known := o.told[d.Name]
	o.mu.Unlock()
	if !known {
		o.Log.Warn("dataset is assigned to nobody; it is kept, out of reach", "dataset", d.Name, "used", d.Used)
	}
	return withdraw(ctx, o.Storage, o.Exports, d)
}

// withdraw takes a dataset out of everybody's reach.
func withdraw(ctx context.Context, storage replicate.Mounter, exports replicate.Exporter, d zfs.Dataset) error {
	if d.Mountpoint != "" {
		if err := exports.Remove(ctx, d.Mountpoint); err != nil {
			return err
		}
	}
	if !d.Mounted {
		return nil
	}
	return storage.Unmount(ctx, d.Name, false)
}

// writable are tarn's datasets of a pool that are mounted and could be written, and may not.
func (o *Orphans) writable(ctx context.Context, pool string) ([]zfs.Dataset, error) {
	root := o.Roots[pool]
	list, err := o.Storage.Datasets(ctx, root)
	if errors.Is(err, zfs.ErrNotExist) {
		return nil, nil
	}
	return slices.DeleteFunc(list, func(d zfs.Dataset) bool {
		return !isReplica(d, root) || !d.Mounted || d.ReadOnly || o.Leased != nil && o.Leased(d.Name)
	}), err
}

// Quiesce takes the writable datasets of tarn in some pools out of reach, assigned or not, unless
// they are Leased. It is for the start and the end of an agent.
func (o *Orphans) Quiesce(ctx context.Context, pools ...string) error {
	var problems []error
	for _, pool := range pools {
		open, err := o.writable(ctx, pool)
		problems = append(problems, err, o.withdrawAll(ctx, open))
	}
	return errors.Join(problems...)
}

// withdrawAtOnce is how many datasets Quiesce works on at a time. They share the work that grows
// with the host: writing the table of exports, and the search for open files.
const withdrawAtOnce = 128

// withdrawAll tries all datasets. The error counts the failures, and has the first.
func (o *Orphans) withdrawAll(ctx context.Context, datasets []zfs.Dataset) error {
	var group errgroup.Group
	var failed atomic.Int64
	group.SetLimit(withdrawAtOnce)
	for _, d := range datasets {
		group.Go(func() error {
			err := withdraw(ctx, o.Storage, o.Exports, d)
			if err != nil {
				failed.Add(1)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("%d of %d datasets: %w", failed.Load(), len(datasets), err)
	}
	return nil
}

// unassignedCopies are the divergent copies in a listing of a pool whose replicas are not
// assigned to this host.
func unassignedCopies(list []zfs.Dataset, root string, assigned map[string]bool) []*tarnv1.DivergentCopy {
	var copies []*tarnv1.DivergentCopy
	for _, d := range list {
		if c := replicate.CopyOf(d); c != nil && !assigned[path.Join(root, c.GetReplicaId())] {
			copies = append(copies, c)
		}
	}
	return copies
}
