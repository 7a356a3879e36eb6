package zfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// A caller waits measurePatience for a new measurement, and then takes the last one. It waits firstPatience if the pool
	// has none yet.
	measurePatience = time.Second
	firstPatience   = 10 * time.Second
	// The listing of reservations reads every dataset. It is repeated when the free space has changed by 1/relistShare,
	// and after relistAfter if the pool has changed at all.
	relistShare = 8
	relistAfter = 10 * time.Minute
	// Reservations are left out if together they set aside less than both of these: bytes, and 1/notableShare of the pool.
	notableBytes = 1 << 30
	notableShare = 100
)

// Reservation is empty space that a property of one dataset keeps from the rest of its pool.
type Reservation struct {
	Dataset string
	// Descendants is true for the property reservation, which the datasets below may use, and false for refreservation.
	Descendants bool
	Unused      int64
}

// release returns the command that ends the reservation.
func (r Reservation) release() string {
	property, name := "refreservation", r.Dataset
	if r.Descendants {
		property = "reservation"
	}
	if strings.Contains(name, " ") { // no other character of a name is special to a shell
		name = "'" + name + "'"
	}
	return "zfs set " + property + "=none " + name
}

// Reservations returns the reservations of some datasets, largest first. It leaves out those that lie within the unused
// reservation of a parent, since their end would free nothing.
func Reservations(datasets []Dataset) (all []Reservation) {
	spare := map[string]bool{}
	for _, d := range datasets {
		spare[d.Name] = d.Reservation > d.Used && strings.Contains(d.Name, "/") // that of the top dataset excludes no other
	}
	for _, d := range datasets {
		above := path.Dir(d.Name)
		for above != "." && !spare[above] {
			above = path.Dir(above)
		}
		switch {
		case spare[above]:
		case spare[d.Name]:
			all = append(all, Reservation{Dataset: d.Name, Descendants: true, Unused: d.Reservation - d.Used})
		case d.UnusedRefReservation > 0:
			all = append(all, Reservation{Dataset: d.Name, Unused: d.UnusedRefReservation})
		}
	}
	slices.SortFunc(all, func(a, b Reservation) int {
		return cmp.Or(cmp.Compare(b.Unused, a.Unused), cmp.Compare(a.Dataset, b.Dataset))
	})
	return all
}

// UnusedBytes returns the sum of the space that reservations set aside.
func UnusedBytes(all []Reservation) (sum int64) {
	for _, r := range all {
		sum += r.Unused
	}
	return sum
}

// SnapshotNeeds returns the free space that the next snapshot needs outside of the dataset's refreservation. ZFS keeps that
// reservation whole for new writes, so the data that the snapshot takes over are charged again.
func (d Dataset) SnapshotNeeds() int64 { return max(0, min(d.Written, d.RefReservation)) }

// usableSpace is a measurement of one pool. size is 0 until there is one.
type usableSpace struct {
	revision     Revision
	size, free   int64
	reservations []Reservation
	// These are of the last listing of reservations.
	listedAt      time.Time
	listedFree    int64
	listedChanges Revision
}

// spaceGauge has the last measurement of a pool. The measurement runs in the background, because zfs hangs on a pool that is
// being suspended, when zpool list has to report that.
type spaceGauge struct {
	guid    GUID
	mu      sync.Mutex
	last    usableSpace
	running bool
}

func (g *spaceGauge) read() usableSpace {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last
}

func (g *spaceGauge) store(s usableSpace) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last = s
}

// begin reports whether the caller is to measure. It is not if another does, or if the pool is unchanged.
func (g *spaceGauge) begin(revision Revision) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running || revision != 0 && revision == g.last.revision {
		return false
	}
	g.running = true
	return true
}

func (g *spaceGauge) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = false
}

// gaugeOf returns the gauge of a pool. Another pool of the same name gets a new one; the GUID 0 stands for any.
func (h *Host) gaugeOf(pool string, guid GUID) *spaceGauge {
	h.mu.Lock()
	defer h.mu.Unlock()
	if g := h.gauges[pool]; g == nil || guid != 0 && guid != g.guid {
		h.gauges[pool] = &spaceGauge{guid: guid}
	}
	return h.gauges[pool]
}

// addUsableSpace replaces the raw figures of zpool list, which know neither parity nor reservations. A pool that cannot be
// measured keeps its last usable figures, or the raw ones if it never had any.
func (h *Host) addUsableSpace(ctx context.Context, list []PoolStatus) {
	var all sync.WaitGroup
	for i, p := range list {
		if p.Size == 0 {
			continue
		}
		all.Go(func() {
			g := h.gaugeOf(p.Name, p.GUID)
			if p.Health == "ONLINE" || p.Health == "DEGRADED" {
				h.refresh(ctx, p.Name, g)
			}
			if s := g.read(); s.size > 0 {
				list[i].Size, list[i].Free, list[i].Reservations = s.size, s.free, s.reservations
			}
		})
	}
	all.Wait()
}

// refresh starts a measurement if one is due, and waits for it briefly.
func (h *Host) refresh(ctx context.Context, pool string, g *spaceGauge) {
	seen, patience, done := h.look(pool), measurePatience, make(chan struct{})
	if g.read().size == 0 {
		patience = firstPatience
	}
	if !g.begin(seen.revision) {
		return
	}
	go func() { // each command has its timeout
		defer close(done)
		defer g.end()
		if err := h.measure(context.WithoutCancel(ctx), pool, seen, g); err != nil {
			h.log.Debug("usable space is not known", "pool", pool, "err", err)
		}
	}()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(patience):
	}
}

// measure stores the usable space of a pool in g, and then its reservations.
func (h *Host) measure(ctx context.Context, pool string, seen poolSeen, g *spaceGauge) (err error) {
	defer h.cfg.Meter.Time(&ctx, "get", &err)()
	s := g.read()
	if s.size, s.free, err = h.readSpace(ctx, pool); err != nil {
		return err
	}
	g.store(s)
	moved := max(s.free-s.listedFree, s.listedFree-s.free) > max(s.free, s.listedFree)/relistShare
	aged := time.Since(s.listedAt) > relistAfter && (seen.changes == 0 || seen.changes != s.listedChanges)
	if moved || aged {
		if s.reservations, err = h.readReservations(ctx, pool, s.size); err != nil {
			return err
		}
		s.listedAt, s.listedFree, s.listedChanges = time.Now(), s.free, seen.changes
	}
	s.revision = seen.revision
	g.store(s)
	return nil
}

// spaceProperties are those that the usable space and the reservations are computed from.
const spaceProperties = "used,available,refquota,reservation,usedbyrefreservation"

// readSpace returns the size of a pool, and the bytes that a new dataset could write.
func (h *Host) readSpace(ctx context.Context, pool string) (size, free int64, _ error) {
	list, err := h.listSpace(ctx, scope{roots: []string{pool}})
	if err != nil {
		return 0, 0, err
	}
	top := list[0]
	if top.RefQuota > 0 { // it limits the property available of the top dataset, but not that of the others
		if list, err = h.listSpace(ctx, scope{roots: []string{pool}, below: true}); err != nil {
			return 0, 0, err
		}
	}
	for _, d := range list {
		if d.Name == pool || path.Dir(d.Name) == pool && d.Reservation <= d.Used {
			free = max(free, d.Available-d.UnusedRefReservation)
		}
	}
	return top.Used + free, free, nil
}

// readReservations returns the reservations of a pool, or none if they are too small to matter.
func (h *Host) readReservations(ctx context.Context, pool string, size int64) ([]Reservation, error) {
	list, err := h.listSpace(ctx, scope{roots: []string{pool}, below: true})
	if all := Reservations(list); UnusedBytes(all) >= min(notableBytes, size/notableShare) {
		return all, err
	}
	return nil, err
}

// listSpace returns at least one dataset, with only its name and the spaceProperties.
func (h *Host) listSpace(ctx context.Context, s scope) ([]Dataset, error) {
	records, err := h.listRecords(ctx, s, []string{spaceProperties})
	if err != nil {
		return nil, err
	}
	list, err := datasetsOf(records)
	if err != nil || len(list) == 0 {
		return nil, parseError("get", s.roots[0], cmp.Or(err, errors.New("no dataset is listed")))
	}
	return list, nil
}

// blameReservations changes the advice of an ErrNoSpace if reservations keep the pool's empty space.
func (h *Host) blameReservations(ctx context.Context, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Class != ErrNoSpace {
		return err
	}
	pool := poolOf(e.Object)
	g := h.gaugeOf(pool, 0)
	h.refresh(ctx, pool, g)
	for _, r := range g.read().reservations {
		if !r.Descendants || !strings.HasPrefix(datasetOf(e.Object)+"/", r.Dataset+"/") {
			e.Next = fmt.Sprintf("reservations keep empty space of pool %s: end the largest with `%s`, or make room", pool, r.release())
			break
		}
	}
	return err
}

// blameOwnReservation is blameReservations for snapshots. The refreservation of their own datasets comes first.
func (h *Host) blameOwnReservation(ctx context.Context, snapshots []string, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Class != ErrNoSpace {
		return err
	}
	var names []string
	for _, full := range snapshots {
		names = append(names, datasetOf(full))
	}
	list, _ := h.Each(ctx, names) // without it the advice is less exact
	if list = slices.DeleteFunc(list, func(d Dataset) bool { return d.SnapshotNeeds() == 0 }); len(list) == 0 {
		return h.blameReservations(ctx, err)
	}
	d := slices.MaxFunc(list, func(a, b Dataset) int { return cmp.Compare(a.SnapshotNeeds(), b.SnapshotNeeds()) })
	e.Next = fmt.Sprintf("a snapshot of %s needs free space besides its refreservation: run `%s`, or make room", d.Name, Reservation{Dataset: d.Name}.release())
	return err
}
