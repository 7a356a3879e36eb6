package replicate

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/agent/datasethome"
	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// treeOn is pairInPlace for the top of a tree, which has a quota of 3 GiB.
func treeOn(t *testing.T, on maker) (c *cluster, a, b *testHost) {
	c = newClusterOn(t, on, 2)
	c.group = c.share
	c.must(datasethome.CreateParent(t.Context(), c.hosts[0].fs, c.hosts[0].root()))
	return c.adoptInPlace()
}

// hasQuotas reports whether the dataset has these quotas in force, and those in its mark.
func (h *testHost) hasQuotas(inForce, marked string) func() bool {
	return func() bool {
		d := h.peek()
		return properties.InForce(d).String() == inForce && properties.Marked(d) == marked
	}
}

func TestQuotasFollowPromotions(t *testing.T) {
	const first, second = "quota=3221225472,refquota=8192,reservation=4096", "refquota=16384,refreservation=512"
	c, a, b := treeOn(t, inMemory)
	c.must(a.fs.Set(t.Context(), a.dataset(), map[string]string{"refquota": "8192", "reservation": "4096"})) // no listing has seen them
	c.activate(b, a, 2, c.demote(a, b, 1))
	if got := properties.InForce(b.peek()).String(); got != first {
		t.Errorf("it is served with %s", got)
	}
	c.until("only the active replica has them", func() bool { return b.hasQuotas(first, none)() && a.hasQuotas(none, first)() })

	b.set(map[string]string{"quota": none, "refquota": "16384", "reservation": none, "refreservation": "512"})
	c.until("the copy knows of the change", a.hasQuotas(none, second))
	c.activate(a, b, 3, c.demote(b, a, 2))
	c.until("they come back as changed", func() bool { return a.hasQuotas(second, none)() && b.hasQuotas(none, second)() })

	a.set(map[string]string{"refquota": none, "refreservation": none})
	c.until("the copy forgets them", b.hasQuotas(none, none))
}

// Under 0.9 the quotas stayed on the former owner.
func TestQuotasThatAPromotionHasLeftBehindAreReported(t *testing.T) {
	c, a, b := treeOn(t, inMemory)
	c.activate(b, a, 2, c.demote(a, b, 1))
	c.until("the promotion is complete", func() bool { return inSync(b, a)() && a.peek().Local(properties.LeftQuotaMark) == "" })
	a.kill()
	c.must(a.fs.Set(t.Context(), a.dataset(), map[string]string{"refquota": "8192"}))
	a.want.Lineage = append([]*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: a.replica}}, a.want.GetLineage()...)
	a.start()
	c.until("it is told", func() bool { return strings.Contains(a.report().GetError().GetMessage(), "had refquota=8192, and") })
	b.set(map[string]string{"refquota": "16384"})
	c.until("a value on the active replica ends that", func() bool {
		return a.report().GetError() == nil && a.peek().Local(properties.LeftQuotaMark) == ""
	})
}

func TestQuotasFollowAFailover(t *testing.T) {
	const quotas = "quota=3221225472"
	c, a, b := treeOn(t, inMemory)
	c.until("the copy knows them", b.hasQuotas(none, quotas))
	b.kill()
	a.write("lost\n")
	a.kill()
	a.fence(a.dataset())
	b.start()
	c.activate(b, a, 2, zfs.GUID(b.head()))
	c.until("they are in force", b.hasQuotas(quotas, none))
	a.start()
	c.until("the former owner follows without them", func() bool {
		return inSync(b, a)() && len(a.report().GetDivergentCopies()) == 1 && a.hasQuotas(none, quotas)()
	})
}

func TestQuotasOutlastARevertAndTheEnd(t *testing.T) {
	const quotas = "quota=3221225472,reservation=4096"
	c, a, b := treeOn(t, inMemory)
	a.set(map[string]string{"reservation": "4096"})
	kept := a.head()
	a.write("more\n")
	a.lease.set(2)
	a.reverted(a.active(2), 2, kept, a)
	b.reverted(b.secondary(2, a), 2, kept, a)
	c.until("served again", func() bool { return a.report().GetWritable() && a.report().GetObservedEpoch() == 2 })
	c.until("the clones have them", func() bool { return a.hasQuotas(quotas, none)() && b.hasQuotas(none, quotas)() })
	if aside, _, _ := a.fs.Peek(a.report().GetDivergentCopies()[0].GetDataset()); len(properties.InForce(aside)) > 0 {
		t.Errorf("the divergent copy has %s", properties.InForce(aside))
	}
	for _, h := range []*testHost{b, a} {
		h.assign(h.assignment(tarnv1.Role_ROLE_RELEASING, 2))
		c.until("given back with them", func() bool { return h.report().GetGone() && h.hasQuotas(quotas, none)() })
	}
}

func TestReservationFollowsASingleShare(t *testing.T) {
	c, a, b := pairOn(t, inMemory)
	a.set(map[string]string{"reservation": "4096"})
	c.until("in sync", inSync(a, b))
	c.activate(b, a, 2, c.demote(a, b, 1))
	c.until("it has moved with the size", func() bool {
		return b.hasQuotas("refquota=1073741824,reservation=4096", none)() && a.hasQuotas(none, "reservation=4096")()
	})
}

// crowded is a storage that has no room for a refreservation while it is full, nor for a snapshot beside one.
type crowded struct {
	testStorage
	full *atomic.Bool
}

func (s crowded) Set(ctx context.Context, name string, props map[string]string) error {
	if value := props["refreservation"]; value != "" && value != none && s.full.Load() {
		return zfs.ErrNoSpace
	}
	return s.testStorage.Set(ctx, name, props)
}

func (s crowded) Snapshot(ctx context.Context, names ...string) error {
	dataset, _, _ := strings.Cut(names[0], "@")
	if d, _, _ := s.Peek(dataset); d.RefReservation > 0 && s.full.Load() {
		return zfs.ErrNoSpace
	}
	return s.testStorage.Snapshot(ctx, names...)
}

func TestReservationWithoutRoomStopsNoPromotion(t *testing.T) {
	var full atomic.Bool
	c, a, b := treeOn(t, func(t *testing.T, i int) testStorage { return crowded{inMemory(t, i), &full} })
	a.set(map[string]string{"refreservation": "4096"})
	full.Store(true)
	a.write("last\n")
	c.activate(b, a, 2, c.demote(a, b, 1))
	c.until("the rest is in force", b.hasQuotas("quota=3221225472", "refreservation=4096"))
	c.until("it is told", func() bool { return strings.HasPrefix(b.report().GetError().GetMessage(), "refreservation=4096 of ") })
	c.until("the copy knows all", a.hasQuotas(none, "quota=3221225472,refreservation=4096"))
	full.Store(false)
	c.must(b.worker.runBetweenRounds(t.Context(), func(context.Context) {
		b.worker.s.quotaRefusal.tried = b.worker.s.quotaRefusal.tried.Add(-quotaRetry)
	}))
	c.until("it is set when it fits", func() bool {
		return b.hasQuotas("quota=3221225472,refreservation=4096", none)() && b.report().GetError() == nil
	})
}

func TestFullDatasetStaysFull(t *testing.T) {
	c, a, b := treeOn(t, onDirectory)
	a.write(random(64 << 10))
	c.until("in sync", inSync(a, b))
	c.must(a.fs.Set(t.Context(), a.dataset(), map[string]string{properties.QuotaMark: "refquota=4096"})) // ZFS would refuse it
	c.activate(b, a, 2, c.demote(a, b, 1))
	if d := b.peek(); d.RefQuota != d.Referenced || properties.Waiting(d).String() != "refquota=4096" {
		t.Errorf("%d bytes have a refquota of %d and the mark %s", d.Referenced, d.RefQuota, properties.Marked(d))
	}
	c.must(b.fs.Set(t.Context(), b.dataset(), map[string]string{"refquota": "1048576"}))
	b.worker.Look()
	c.until("a person's value outranks it", func() bool {
		return b.hasQuotas("quota=3221225472,refquota=1048576", none)() && b.report().GetError() == nil
	})
}

// longHistory gives each dataset 2.5 GiB of snapshots.
type longHistory struct{ testStorage }

func withLongHistory(d zfs.Dataset) zfs.Dataset {
	d.SnapshotsUsed = 5 << 29
	d.Used += d.SnapshotsUsed
	return d
}

func (s longHistory) Dataset(ctx context.Context, name string) (zfs.Dataset, error) {
	d, err := s.testStorage.Dataset(ctx, name)
	return withLongHistory(d), err
}

func (s longHistory) Datasets(ctx context.Context, root string) ([]zfs.Dataset, error) {
	all, err := s.testStorage.Datasets(ctx, root)
	for i := range all {
		all[i] = withLongHistory(all[i])
	}
	return all, err
}

func TestQuotaDoesNotCutTheHistoryOfAPromotedCopy(t *testing.T) {
	c, a, b := treeOn(t, func(t *testing.T, i int) testStorage { return longHistory{inMemory(t, i)} })
	c.activate(b, a, 2, c.demote(a, b, 1))
	c.until("it is told", func() bool { return strings.Contains(b.report().GetError().GetMessage(), "cut this replica's history") })
	c.until("it waits", b.hasQuotas(none, "quota=3221225472"))
}
