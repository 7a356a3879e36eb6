package foreign

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"tarn/agent/inplace"
	"tarn/internal/loop"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// tendPatience is how long a worker waits for root. A mount call hangs with its pool.
const tendPatience = 5 * time.Second

// Tender is root's record of bind mounts; see inplace.Store.TendBinds.
type Tender interface {
	TendBinds(ctx context.Context, event inplace.BindEvent, replica string) ([]inplace.Bind, error)
}

// Binds tells root when a replica that has bind mounts is unmounted or mounted. It is safe for concurrent use. A nil
// Binds does nothing.
type Binds struct {
	root  Tender
	log   *slog.Logger
	turn  loop.Turn
	known atomic.Pointer[[]inplace.Bind]
}

// NewBinds starts nothing.
func NewBinds(root Tender, log *slog.Logger) *Binds {
	return &Binds{root: root, log: log, turn: loop.NewTurn()}
}

// Tell passes an event on if the replica has bind mounts, or may hold one. The Watch makes up for a failure, or reports it.
func (b *Binds) Tell(ctx context.Context, event inplace.BindEvent, replica, dataset string) {
	if b == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tendPatience)
	defer cancel()
	if b.known.Load() == nil {
		_ = b.tend(ctx, inplace.Routine, "") // the replica's own call reports a failure
	}
	recorded := slices.ContainsFunc(b.last(), func(bind inplace.Bind) bool { return bind.Replica == replica || bind.InReplica })
	if dirs := zfs.MountedAt(dataset); !recorded && len(dirs) < 2 && !(len(dirs) == 1 && isBoundByFstab(dirs[0])) {
		return
	}
	if err := b.tend(ctx, event, replica); err != nil {
		b.log.Warn("the bind mounts of a share could not be tended", "dataset", dataset, "event", event, "err", err)
	}
}

// isBoundByFstab reports whether a line of /etc/fstab has a directory as its source, or one in it.
func isBoundByFstab(dir string) bool {
	return slices.ContainsFunc(mounts.ReadFstab(mounts.FstabFile), func(line mounts.FstabLine) bool {
		return line.BindsAtBoot() && strings.HasPrefix(line.Source+"/", dir+"/")
	})
}

// list returns the recorded bind mounts; after an error, the last known ones.
func (b *Binds) list(ctx context.Context) (all []*tarnv1.BindMount, err error) {
	ctx, cancel := context.WithTimeout(ctx, tendPatience)
	defer cancel()
	err = b.tend(ctx, inplace.Routine, "")
	for _, bind := range b.last() {
		all = append(all, &tarnv1.BindMount{Dataset: bind.Dataset, Path: bind.Dir, Source: bind.Source(), Options: bind.Options, Error: bind.Error})
	}
	return all, err
}

func (b *Binds) last() []inplace.Bind {
	if known := b.known.Load(); known != nil {
		return *known
	}
	return nil
}

// tend makes one call at a time. One that hangs goes on after ctx has ended.
func (b *Binds) tend(ctx context.Context, event inplace.BindEvent, replica string) error {
	select {
	case b.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	ended := make(chan error, 1)
	go func() {
		defer b.turn.Unlock()
		all, err := b.root.TendBinds(context.WithoutCancel(ctx), event, replica)
		if err == nil || all != nil {
			b.known.Store(&all)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		b.known.CompareAndSwap(nil, new([]inplace.Bind)) // the replicas without bind mounts shall not wait, too
		return ctx.Err()
	}
}
