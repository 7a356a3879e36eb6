package pools

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/properties"
	"tarn/agent/retention"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// roomEvery is the interval between checks of the free space. Slow checks are spaced out further,
	// so that they take about 1/roomShare of the time.
	roomEvery = 5 * time.Second
	roomShare = 20
	// roomSoon is the interval after a removal or a new shortage. The copies answer a roll call within it.
	roomSoon = time.Second
	// A pool's reserve of free space is leastReserve or 1/reserveShare of its size, whichever is
	// larger. That of a quota is 1/properties.QuotaShare of it.
	leastReserve = 1 << 30
	reserveShare = 20
	// shedPatience is the timeout of one call of Shed.
	shedPatience = 30 * time.Second
	// maxShortages limits the shortages in a report.
	maxShortages = 20
)

// Shedder is a replica that can destroy snapshots to free space.
type Shedder interface {
	Dataset() string
	// Limits reports whether the replica is active, and whether its dataset has a quota.
	Limits() (active, quota bool)
	// Shed removes some snapshots of a rank, and returns how many. quota is the dataset whose quota is short,
	// or "" for the pool.
	Shed(ctx context.Context, rank retention.Rank, quota string) int
}

// Room keeps the snapshots of a pool's replicas from filling the pool or a quota. Either is short of space
// when its free space is below both its reserve and the space that the snapshots use. The second condition
// spares the snapshots where the files have taken the space.
type Room struct {
	Inventory *inventory.Pool
	Replicas  func() []Shedder
	// Freeing returns the bytes of destroyed snapshots that the pool has yet to free. If nil, that is
	// 0.
	Freeing func(ctx context.Context) (int64, error)
	Log     *slog.Logger

	crowded   atomic.Bool
	shortages atomic.Pointer[[]*tarnv1.SpaceShortage]
	// wasShort has the spaces that the last check left short.
	wasShort map[string]bool
}

// Crowded reports whether the pool has active replicas and less than half its reserve free, although
// no more snapshots can be destroyed.
func (r *Room) Crowded() bool { return r.crowded.Load() }

// Shortages returns the places with active replicas that stay short, since no more snapshots can be destroyed.
func (r *Room) Shortages() []*tarnv1.SpaceShortage {
	return *cmp.Or(r.shortages.Load(), new([]*tarnv1.SpaceShortage))
}

// Run checks the free space, and destroys snapshots when needed, until ctx ends.
func (r *Room) Run(ctx context.Context) error {
	for rest := roomEvery; loop.Sleep(ctx, rest) == nil; {
		begun := time.Now()
		urgent, err := r.makeRoom(ctx)
		if err != nil && ctx.Err() == nil {
			r.Log.Debug("free space is not known", "pool", r.Inventory.Name(), "err", err) // Watch reports a pool that is gone
		}
		if rest = roomSoon; !urgent {
			rest = min(max(roomEvery, roomShare*time.Since(begun)), time.Minute)
		}
	}
	return nil
}

// makeRoom relieves the pool and each quota that is short of space, rank by rank. urgent is true if it has
// destroyed snapshots, or has found a new shortage.
func (r *Room) makeRoom(ctx context.Context) (urgent bool, err error) {
	replicas := r.Replicas()
	spaces, err := r.measure(ctx, replicas)
	for _, quota := range slices.Sorted(maps.Keys(spaces)) {
		for rank := retention.RankRecent; rank <= retention.RankAwaited; rank++ {
			for able := slices.Clone(spaces[quota].replicas); len(able) > 0 && spaces[quota].short(); {
				if !spaces[quota].shedFirst(ctx, able, rank) {
					able = able[1:]
					continue
				}
				urgent = true
				spaces, err = r.measure(ctx, replicas)
			}
		}
	}
	return r.noteShortages(spaces) || urgent, err
}

// noteShortages records the spaces with active replicas that are still short, and reports whether one is new. A new
// one is not reported yet, because the copies may not have answered the roll call.
func (r *Room) noteShortages(spaces map[string]space) (news bool) {
	var lasting []*tarnv1.SpaceShortage
	short := map[string]bool{}
	for _, quota := range slices.Sorted(maps.Keys(spaces)) {
		s := spaces[quota]
		short[quota] = s.short() && s.serving
		if news = news || short[quota] && !r.wasShort[quota]; short[quota] && r.wasShort[quota] && len(lasting) < maxShortages {
			lasting = append(lasting, &tarnv1.SpaceShortage{Dataset: quota, FreeBytes: s.free, SnapshotBytes: s.snapshots})
		}
	}
	r.wasShort = short
	r.crowded.Store(short[""] && spaces[""].free < spaces[""].reserve/2)
	r.shortages.Store(&lasting)
	return news
}

// space is the usage in bytes of a pool, or of the dataset quota with all below it.
type space struct {
	quota                    string
	free, reserve, snapshots int64
	// serving is true if the space has an active replica.
	serving bool
	// replicas are those whose snapshots take some of the space, and listed has their datasets.
	replicas []Shedder
	listed   map[string]zfs.Dataset
}

func (s space) short() bool { return s.free < min(s.reserve, s.snapshots) }

// shedFirst sorts able by the space of their snapshots, and reports whether the largest could destroy some.
func (s space) shedFirst(ctx context.Context, able []Shedder, rank retention.Rank) bool {
	slices.SortStableFunc(able, func(a, b Shedder) int {
		return cmp.Compare(s.listed[b.Dataset()].SnapshotsUsed, s.listed[a.Dataset()].SnapshotsUsed)
	})
	ctx, cancel := context.WithTimeout(ctx, shedPatience)
	defer cancel()
	return able[0].Shed(ctx, rank, s.quota) > 0
}

// measure returns the spaces that are below their reserves, by the dataset with the quota; "" is the pool. It
// lists the replicas only if the pool is below its reserve, or if one of them has a quota.
func (r *Room) measure(ctx context.Context, replicas []Shedder) (map[string]space, error) {
	if len(replicas) == 0 {
		return nil, nil
	}
	above, err := r.Inventory.Above(ctx, datasetsOf(replicas))
	if err != nil {
		return nil, err
	}
	pool, err := r.measurePool(ctx, above[0])
	limited := slices.DeleteFunc(slices.Clone(above[1:]), func(d zfs.Dataset) bool { return d.Quota == 0 })
	tight := pool.free < pool.reserve || slices.ContainsFunc(limited, func(d zfs.Dataset) bool { return d.Quota-d.Used < d.Quota/properties.QuotaShare })
	if err != nil || !tight && !slices.ContainsFunc(replicas, func(x Shedder) bool { _, quota := x.Limits(); return quota }) {
		return nil, err
	}
	seen, err := r.Inventory.Datasets(ctx, inventory.Fresh, datasetsOf(replicas)...)
	if err != nil {
		return nil, err
	}
	replicas = slices.DeleteFunc(slices.Clone(replicas), func(x Shedder) bool { return seen.IsForeign(x.Dataset()) })
	return belowReserve(pool, append(limited, seen.All...), replicas), nil
}

// belowReserve is the result of measure for the datasets in list.
func belowReserve(pool space, list []zfs.Dataset, replicas []Shedder) map[string]space {
	all, listed := map[string]space{"": pool}, make(map[string]zfs.Dataset, len(list))
	for _, d := range list {
		if listed[d.Name] = d; d.Quota > 0 {
			all[d.Name] = space{quota: d.Name, free: max(0, d.Quota-d.Used), reserve: d.Quota / properties.QuotaShare}
		}
	}
	maps.DeleteFunc(all, func(_ string, s space) bool { return s.free >= s.reserve })
	for _, x := range replicas {
		active, _ := x.Limits()
		names := append(inventory.Parents(x.Dataset()), x.Dataset())
		// The reservation of a volume is not for its snapshots.
		if reserves := func(name string) bool { return listed[name].Available >= pool.reserve && !listed[name].Volume }; !slices.ContainsFunc(names, reserves) {
			names = append(names, "")
		}
		for _, name := range names {
			s, tight := all[name]
			if used := listed[x.Dataset()].SnapshotsUsed; used > 0 {
				s.snapshots, s.replicas, s.listed = s.snapshots+used, append(s.replicas, x), listed
			}
			if s.serving = s.serving || active; tight {
				all[name] = s
			}
		}
	}
	return all
}

// measurePool goes by the pool's top dataset, since replicas in place are not below the base.
func (r *Room) measurePool(ctx context.Context, top zfs.Dataset) (s space, err error) {
	s.free, s.reserve = top.Available, max(leastReserve, (top.Used+top.Available)/reserveShare)
	if s.free >= s.reserve || r.Freeing == nil {
		return s, nil
	}
	freeing, err := r.Freeing(ctx)
	s.free += freeing
	return s, err
}
