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

	"tarn/agent/binds"
	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/replicate"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Replicas describes the replicas that are assigned to the host. It names each as POOL/BASE/ID, also if it
// is in place.
type Replicas interface {
	Datasets() map[string]bool  // the datasets of all assigned replicas
	Tended(dataset string) bool // the dataset is assigned now, or its worker is still stopping
	Revision() uint64           // of the assignments, possibly an earlier one; 0 before the first
}

// Orphans finds datasets that are marked as replicas but are not assigned to the host, as after a
// forced removal or a restore of the control plane from a backup. It unexports, unmounts and reports
// them, but never destroys them. Sweep also separates stranded members.
type Orphans struct {
	Storage  replicate.Engine
	Exports  replicate.Exporter
	Targets  replicate.Targets          // optional
	Places   datasethome.Places         // optional
	Pools    map[string]*inventory.Pool // by name
	Replicas Replicas
	Wake     <-chan struct{}                    // triggers a sweep
	Told     func()                             // called after each sweep of Run, to trigger a report
	Yield    func(context.Context)              // called before each sweep of Run, to let urgent work go first; optional
	Leased   func(replica, dataset string) bool // reports whether the dataset may be written; if nil, none may
	// Binds is replicate.Config.Binds. Optional.
	Binds func(ctx context.Context, event binds.Event, replicaID, dataset string)
	// Endpoints returns the replica of each mountpoint that has an address of its own. Optional.
	Endpoints func(context.Context) (map[string]string, error)
	Log       *slog.Logger

	mu    sync.Mutex
	found map[string]int
	told  map[string]bool
	// copies are the divergent copies of replicas that are not assigned here.
	copies []*tarnv1.DivergentCopy
	// unknown describes the orphans, from their marks. swept is true if the last sweep listed all
	// pools.
	unknown []*tarnv1.UnknownReplica
	swept   bool
	under   uint64 // the revision of the assignments at the last sweep
}

// maxUnknown limits the number of orphans in a report.
const maxUnknown = 4000

// Tell adds the result of the last sweep to a report: the orphans, the divergent copies of unassigned
// replicas, and whether all pools could be listed.
func (o *Orphans) Tell(req *tarnv1.ReportRequest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	req.OrphanedCopies, req.UnknownReplicas = o.copies, o.unknown
	req.OrphansKnown, req.OrphansRevision = o.swept, o.under
}

// Divergent returns the divergent copies of unassigned replicas, as of the last sweep.
func (o *Orphans) Divergent() []*tarnv1.DivergentCopy {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.copies
}

// Counts returns the number of orphans in each pool, as of the last sweep.
func (o *Orphans) Counts() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.found)
}

// sweepEvery is the interval between periodic sweeps.
const sweepEvery = 10 * time.Minute

// sweepShare limits sweeping to about 1/sweepShare of the time when assignments change constantly.
const sweepShare = 20

// Run sweeps periodically and whenever Wake fires, until ctx ends. It does not sweep before the first
// assignments have arrived, because every replica would look like an orphan.
func (o *Orphans) Run(ctx context.Context) error {
	for ticker := time.Tick(sweepEvery); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-o.Wake:
		case <-ticker:
		}
		if o.Replicas.Revision() == 0 {
			continue
		}
		if o.Yield != nil {
			o.Yield(ctx)
		}
		begun := time.Now()
		if err := o.Sweep(ctx); err != nil && ctx.Err() == nil {
			o.Log.Warn("datasets could not be looked through", "err", err)
		}
		o.Told()
		if loop.Sleep(ctx, sweepShare*time.Since(begun)) != nil {
			return nil
		}
	}
}

// Sweep lists all pools once, records the orphans, and unexports and unmounts them.
func (o *Orphans) Sweep(ctx context.Context) error {
	found, told := map[string]int{}, map[string]bool{}
	problems := []error{o.closeEndpoints(ctx)}
	var copies []*tarnv1.DivergentCopy
	var unknown []*tarnv1.UnknownReplica
	swept, under := true, o.Replicas.Revision()
	for pool, p := range o.Pools {
		taken := o.Replicas.Datasets() // a replica that is deleted during the listing may still be in it
		seen, err := p.Whole(ctx)
		if err == nil && under > 0 {
			moved, failed := o.separateStranded(ctx, seen.All, p.Base)
			if problems = append(problems, failed); moved {
				seen, err = p.Whole(ctx)
			}
		}
		if err != nil || seen.Named(p.Base) == nil {
			swept, problems = false, append(problems, err)
			continue
		}
		list, root, now := seen.All, p.Base, o.Replicas.Datasets()
		copies = append(copies, unassignedCopies(list, root, now)...)
		found[pool] = 0
		for _, d := range list {
			if id := replicaOf(d, root); id != "" && !taken[path.Join(root, id)] && !now[path.Join(root, id)] {
				found[pool]++
				unknown = append(unknown, inventory.UnknownOf(d))
				if o.Replicas.Tended(path.Join(root, id)) { // assigned since the listing and perhaps exported, or its worker is still stopping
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

// closeEndpoints removes the endpoints of replicas that have left the host. A replica whose dataset
// was lost cannot do that itself, and its address and VLAN may be given out again.
func (o *Orphans) closeEndpoints(ctx context.Context) error {
	if o.Endpoints == nil {
		return nil
	}
	replicas, err := o.Endpoints(ctx)
	pools := slices.Collect(maps.Values(o.Pools))
	for mountpoint, id := range replicas {
		if !slices.ContainsFunc(pools, func(p *inventory.Pool) bool { return o.Replicas.Tended(path.Join(p.Base, id)) }) {
			err = errors.Join(err, o.Exports.Remove(ctx, mountpoint))
		}
	}
	return err
}

// replicaOf returns the id of the replica whose main dataset d is. It returns "" for a staging dataset, a
// divergent copy or a foreign dataset. Only a local mark counts: a received or inherited one belongs
// to another dataset.
func replicaOf(d zfs.Dataset, root string) string {
	mark := d.User[naming.MarkReplica]
	if mark.Source == zfs.SourceLocal && d.Name == root+"/"+mark.Value && path.Dir(d.Name) == root && !strings.HasPrefix(mark.Value, ".") {
		return mark.Value
	}
	return inventory.PlacedBy(d, root)
}

func (o *Orphans) hide(ctx context.Context, d zfs.Dataset) error {
	o.mu.Lock()
	known := o.told[d.Name]
	o.mu.Unlock()
	if !known {
		o.Log.Warn("dataset is assigned to nobody; it is kept, out of reach", "dataset", d.Name, "used", d.Used)
	}
	return o.withdraw(ctx, d, o.Exports.Remove)
}

// withdraw ends the export of a dataset, stops the units that are bound to it, and unmounts it.
func (o *Orphans) withdraw(ctx context.Context, d zfs.Dataset, unexport func(context.Context, string) error) error {
	if d.Mountpoint != "" {
		if err := unexport(ctx, d.Mountpoint); err != nil {
			return err
		}
	}
	if !d.Mounted {
		return nil
	}
	if err := o.stopUnits(ctx, d.User[naming.MarkReplica].Value); err != nil {
		return err
	}
	if o.Binds != nil {
		o.Binds(ctx, binds.Unbind, d.User[naming.MarkReplica].Value, d.Name)
	}
	if tree := inventory.TreeOf(d); tree != "" && o.Places != nil {
		_ = o.Places.Do(ctx, inplace.Clear, inplace.Place{Replica: d.User[naming.MarkReplica].Value, Tree: tree}) // the unmount fails, too
	}
	return o.Storage.Unmount(ctx, d.Name, false)
}

// stopTries bounds the wait for a replica's bound units. Each try waits for a second.
const stopTries = 120

func (o *Orphans) stopUnits(ctx context.Context, replica string) (err error) {
	for try := 0; o.Targets != nil && try < stopTries && ctx.Err() == nil; try++ {
		if err = o.Targets.Stop(ctx, replica); !errors.Is(err, zfs.ErrBusy) {
			break
		}
	}
	return err
}

// writable returns the replica datasets of a pool that are mounted read-write without a lease.
func (o *Orphans) writable(ctx context.Context, pool string) ([]zfs.Dataset, error) {
	seen, err := o.Pools[pool].Whole(ctx)
	if err != nil || seen.Named(o.Pools[pool].Base) == nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(seen.All), func(d zfs.Dataset) bool {
		id := replicaOf(d, o.Pools[pool].Base)
		return id == "" || !d.Mounted || d.ReadOnly || o.Leased != nil && o.Leased(id, d.Name)
	}), nil
}

// Quiesce suspends the exports of all writable replica datasets in the pools, assigned or not, and unmounts them,
// unless they are Leased. The agent calls it at startup and shutdown. The replicas in staying are not unmounted.
func (o *Orphans) Quiesce(ctx context.Context, staying map[string]bool, pools ...string) error {
	var problems []error
	for _, pool := range pools {
		open, err := o.writable(ctx, pool)
		for i, d := range open {
			open[i].Mounted = !staying[d.Local(naming.MarkReplica)]
		}
		problems = append(problems, err, o.withdrawAll(ctx, open))
	}
	return errors.Join(problems...)
}

// withdrawAtOnce is how many datasets Quiesce handles concurrently. Concurrent calls share the work
// that grows with the host's size: writing the export table, and searching for open files.
const withdrawAtOnce = 128

// withdrawAll withdraws all datasets, even if some fail. The error counts the failures and wraps the
// first.
func (o *Orphans) withdrawAll(ctx context.Context, datasets []zfs.Dataset) error {
	var group errgroup.Group
	var failed atomic.Int64
	group.SetLimit(withdrawAtOnce)
	for _, d := range slices.Backward(datasets) { // in a tree, children first
		group.Go(func() error {
			err := o.withdraw(ctx, d, o.Exports.Suspend)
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

// unassignedCopies returns the divergent copies in a pool's listing whose replicas are not assigned to
// this host.
func unassignedCopies(list []zfs.Dataset, root string, assigned map[string]bool) []*tarnv1.DivergentCopy {
	var copies []*tarnv1.DivergentCopy
	for _, d := range list {
		if c := inventory.CopyOf(d); c != nil && strings.HasPrefix(d.Name, root+"/") && !assigned[path.Join(root, c.GetReplicaId())] {
			copies = append(copies, c)
		}
	}
	return copies
}
