package foreign

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tarn/agent/binds"
	"tarn/internal/loop"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// tendPatience is how long a worker waits for root. A mount call hangs with its pool.
const tendPatience = 5 * time.Second

// Tender is root's record of bind mounts; see binds.Keeper.Tend.
type Tender interface {
	TendBinds(ctx context.Context, event binds.Event, replica string) ([]binds.Bind, error)
}

// Binds tells root when a replica that has bind mounts is unmounted or mounted. It is safe for concurrent use. A nil
// Binds does nothing.
type Binds struct {
	root  Tender
	log   *slog.Logger
	turn  loop.Turn
	known atomic.Pointer[[]binds.Bind]
	// untold has the ids of the replicas whose last event is a Rebind that root has not heard of.
	untold sync.Map
}

// NewBinds starts nothing.
func NewBinds(root Tender, log *slog.Logger) *Binds {
	return &Binds{root: root, log: log, turn: loop.NewTurn()}
}

// Tell passes an event on if the replica has bind mounts, or may hold one. The Watch makes up for a failure, or reports it.
func (b *Binds) Tell(ctx context.Context, event binds.Event, replica, dataset string) {
	if b == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tendPatience)
	defer cancel()
	b.untold.Delete(replica)
	if b.known.Load() == nil {
		_ = b.tend(ctx, b.call(binds.Routine, "")) // the replica's own call reports a failure
	}
	if concerns(b.last(), replica) || isBound(dataset) {
		err := b.tend(ctx, b.call(event, replica))
		if err == nil {
			return
		}
		b.log.Warn("the bind mounts of a share could not be tended", "dataset", dataset, "event", event, "err", err)
	}
	if event == binds.Rebind {
		b.untold.Store(replica, nil)
	}
}

// concerns reports whether a replica has one of the bind mounts, or may hold one.
func concerns(all []binds.Bind, replica string) bool {
	return slices.ContainsFunc(all, func(b binds.Bind) bool { return b.Replica == replica || b.InReplica })
}

// isBound reports whether a dataset has a second mount, or is the source of one in /etc/fstab.
func isBound(dataset string) bool {
	dirs := zfs.MountedAt(dataset)
	if len(dirs) != 1 {
		return len(dirs) > 1
	}
	fstab := slices.DeleteFunc(mounts.ReadBoot(mounts.Etc), func(line mounts.FstabLine) bool { return !line.IsBind() })
	if len(fstab) == 0 {
		return false
	}
	table, _ := mounts.Current() // an unreadable table has no mounts
	host := binds.Host{Mounts: table, Fstab: fstab, Link: binds.OfRoot}
	return len(host.Find([]binds.Dataset{{Name: dataset, Home: dirs[0]}})) > 0
}

// list returns the bind mounts that root knows; after an error, the last known ones.
func (b *Binds) list(ctx context.Context) (all []*tarnv1.BindMount, err error) {
	ctx, cancel := context.WithTimeout(ctx, tendPatience)
	defer cancel()
	err = b.tend(ctx, b.catchUp)
	for _, bind := range b.last() {
		all = append(all, bindMountOf(bind))
	}
	return all, err
}

// rootCall asks root, and returns the bind mounts that it knows afterwards.
type rootCall func(context.Context) ([]binds.Bind, error)

func (b *Binds) call(event binds.Event, replica string) rootCall {
	return func(ctx context.Context) ([]binds.Bind, error) { return b.root.TendBinds(ctx, event, replica) }
}

// catchUp is the routine call, followed by each Rebind that root has missed.
func (b *Binds) catchUp(ctx context.Context) ([]binds.Bind, error) {
	all, err := b.root.TendBinds(ctx, binds.Routine, "")
	for replica := range b.untold.Range {
		if err == nil && concerns(all, replica.(string)) {
			all, err = b.root.TendBinds(ctx, binds.Rebind, replica.(string))
		}
		if err == nil {
			b.untold.Delete(replica)
		}
	}
	return all, err
}

func (b *Binds) last() []binds.Bind {
	if known := b.known.Load(); known != nil {
		return *known
	}
	return nil
}

// tend makes one call at a time. One that hangs goes on after ctx has ended.
func (b *Binds) tend(ctx context.Context, call rootCall) error {
	select {
	case b.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	ended := make(chan error, 1)
	go func() {
		defer b.turn.Unlock()
		all, err := call(context.WithoutCancel(ctx))
		if err == nil || all != nil {
			b.known.Store(&all)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		b.known.CompareAndSwap(nil, new([]binds.Bind)) // the replicas without bind mounts shall not wait, too
		return ctx.Err()
	}
}
