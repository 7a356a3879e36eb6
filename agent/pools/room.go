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
	// roomEvery is the interval between checks of the free space. Slow checks are spaced out further,
	// so that they take about 1/roomShare of the time.
	roomEvery = 5 * time.Second
	roomShare = 20
	// A pool's reserve of free space is leastReserve or 1/reserveShare of its size, whichever is
	// larger.
	leastReserve = 1 << 30
	reserveShare = 20
	// shedPatience is the timeout of one call of Shed.
	shedPatience = 30 * time.Second
)

// Shedder is a replica that can destroy snapshots to free space.
type Shedder interface {
	Dataset() string
	// Shed removes some snapshots of a rank, and returns how many.
	Shed(ctx context.Context, rank retention.Rank) int
}

// Measurer is the part of the storage engine from which Room reads space usage.
type Measurer interface {
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
}

// Room keeps the snapshots of a pool's replicas from filling it. A pool is short of space when its
// free space is below both its reserve and the space that the snapshots use. The second condition
// spares the snapshots of a pool that is full of files.
type Room struct {
	Storage Measurer
	// Root is the dataset above all replicas of the pool.
	Root string
	// Replicas returns the pool's replicas, and whether one of them is active.
	Replicas func() (all []Shedder, serving bool)
	// Freeing returns the bytes of destroyed snapshots that the pool has yet to free. If nil, that is
	// 0.
	Freeing func(ctx context.Context) (int64, error)
	Log     *slog.Logger

	crowded atomic.Bool
}

// Crowded reports whether the pool has active replicas and less than half its reserve free, although
// no more snapshots can be destroyed.
func (r *Room) Crowded() bool { return r.crowded.Load() }

// Run checks the free space, and destroys snapshots when needed, until ctx ends.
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

// makeRoom destroys snapshots until the pool is no longer short of space: rank by rank, starting with
// the replica whose snapshots use the most. It reports whether any were destroyed.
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

// space is a pool's usage in bytes. used maps each dataset to the space of its snapshots, and is
// filled only when the free space is below the reserve.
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
