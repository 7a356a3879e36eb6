package pools

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"tarn/agent/retention"
	"tarn/zfs"
)

const (
	// roomEvery is how often the free space is looked at, and roomShare the part of the time, one in so
	// many, that this may take.
	roomEvery = 5 * time.Second
	roomShare = 20
	// leastReserve and one part in reserveShare of a pool's space, whichever is more, stay free.
	leastReserve = 1 << 30
	reserveShare = 20
	// shedPatience bounds the wait for one replica.
	shedPatience = 30 * time.Second
)

// Shedder is a replica that can give up snapshots.
type Shedder interface {
	Dataset() string
	// Shed removes some snapshots of a rank, and returns how many.
	Shed(ctx context.Context, rank retention.Rank) int
}

// Measurer is the storage as Room needs it.
type Measurer interface {
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
}

// Room keeps the snapshots of a pool's replicas from filling it. The pool is short when it has less free
// space than its reserve, and less than the snapshots take: removing them is no remedy for a pool that
// is full of files.
type Room struct {
	Storage Measurer
	// Root is the dataset above all replicas of the pool.
	Root string
	// Replicas returns the pool's replicas, and whether one of them is active.
	Replicas func() (all []Shedder, serving bool)
	// Freeing returns the bytes of destroyed snapshots that are not available yet; nil: always 0.
	Freeing func(ctx context.Context) (int64, error)
	Log     *slog.Logger

	crowded atomic.Bool
}

// Crowded reports that the pool has active replicas and is very short, although no snapshot can go.
func (r *Room) Crowded() bool { return r.crowded.Load() }

// Run makes room until ctx ends.
func (r *Room) Run(ctx context.Context) error {
	for rest := roomEvery; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(rest):
		}
		begun := time.Now()
		shed, err := r.makeRoom(ctx)
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("free space is not known", "root", r.Root, "err", err) // Watch reports a pool that is gone
		}
		if rest = roomEvery; !shed {
			rest = min(max(rest, roomShare*time.Since(begun)), time.Minute)
		}
	}
}

// makeRoom has snapshots removed, rank by rank and the largest history first, until the pool is not
// short. It reports whether any went.
func (r *Room) makeRoom(ctx context.Context) (shed bool, err error) {
	replicas, serving := r.Replicas()
	if len(replicas) == 0 {
		return false, nil
	}
	s, err := r.measure(ctx, replicas)
	for rank := retention.RankRecent; rank <= retention.RankAwaited && err == nil && s.short(); rank++ {
		left := slices.DeleteFunc(slices.Clone(replicas), func(x Shedder) bool { return s.used[x.Dataset()] == 0 })
		for len(left) > 0 && err == nil && s.short() {
			slices.SortStableFunc(left, func(a, b Shedder) int { return cmp.Compare(s.used[b.Dataset()], s.used[a.Dataset()]) })
			patient, cancel := context.WithTimeout(ctx, shedPatience)
			if left[0].Shed(patient, rank) == 0 {
				left = left[1:]
			} else {
				shed = true
				s, err = r.measure(ctx, replicas)
			}
			cancel()
		}
	}
	r.crowded.Store(err == nil && serving && s.short() && s.free < s.reserve/2)
	return shed, err
}

// space is a pool's, in bytes. used has the snapshots of each replica's dataset, and is empty while the
// reserve is free.
type space struct {
	free, reserve, snapshots int64
	used                     map[string]int64
}

func (s space) short() bool { return s.free < min(s.reserve, s.snapshots) }

func (r *Room) measure(ctx context.Context, replicas []Shedder) (s space, err error) {
	base, err := r.Storage.Dataset(ctx, r.Root)
	s.free, s.reserve = base.Available, max(leastReserve, (base.Used+base.Available)/reserveShare)
	if err != nil || s.free >= s.reserve {
		return s, err
	}
	if r.Freeing != nil {
		freeing, err := r.Freeing(ctx)
		if err != nil {
			return s, err
		}
		s.free += freeing
	}
	list, err := r.Storage.Datasets(ctx, r.Root)
	s.used = make(map[string]int64, len(list))
	for _, d := range list {
		s.used[d.Name] = d.SnapshotsUsed
	}
	for _, x := range replicas {
		s.snapshots += s.used[x.Dataset()]
	}
	return s, err
}
