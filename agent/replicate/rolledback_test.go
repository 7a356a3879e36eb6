package replicate

import (
	"context"
	"errors"
	"testing"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// administrator is what somebody with root's rights does beside tarn.
type administrator interface {
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
	Release(ctx context.Context, tag string, snapshots ...string) error
	DestroySnapshots(ctx context.Context, dataset string, names ...string) error
	Rollback(ctx context.Context, snapshot string) error
}

// rollBack takes a dataset back to one of its snapshots, even if later ones are held. It tries again if
// a new snapshot is in the way: ZFS finishes a command that a killed agent had already issued.
func rollBack(t *testing.T, h *testHost, to zfs.GUID) {
	t.Helper()
	h.c.until("the dataset is rolled back", func() bool {
		err := h.fs.(administrator).Rollback(t.Context(), destroyAfter(t, h, to))
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
}

// destroyAfter destroys the snapshots that follow the given one, and returns its full name.
func destroyAfter(t *testing.T, h *testHost, to zfs.GUID) (target string) {
	t.Helper()
	admin := h.fs.(administrator)
	later := false
	for _, s := range h.snapshots(h.dataset()) {
		if s.GUID == to {
			later, target = true, s.FullName()
			continue
		}
		if !later {
			continue
		}
		holds, err := admin.Holds(t.Context(), s.FullName())
		if errors.Is(err, zfs.ErrUnsupported) {
			holds, err = []zfs.Hold{{Tag: naming.HoldStep + h.c.hosts[1].replica}}, nil
		}
		check(t, err)
		for _, hold := range holds {
			check(t, admin.Release(t.Context(), hold.Tag, s.FullName()))
		}
		check(t, admin.DestroySnapshots(t.Context(), h.dataset(), s.Name))
	}
	return target
}

// An administrator rolls the active replica back. The copy is ahead then, and stays as it
// is until the active one goes on in another way: what the copy has alone is put aside,
// readable, and not destroyed with what the active one lost.
// No restart, resync or snapshot of another tool does that.
func TestRolledBackPrimaryShrinksNoCopy(t *testing.T)      { rolledBackPrimaryShrinksNoCopy(t, onDirectory) }
func TestRolledBackPrimaryShrinksNoCopyOnZFS(t *testing.T) { onReal(t, rolledBackPrimaryShrinksNoCopy) }

func rolledBackPrimaryShrinksNoCopy(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	a.write("kept\n")
	as := a.active(1)
	as.Snapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "user"}}
	a.assign(as)
	var base uint64
	c.until("a user's snapshot", func() bool {
		for _, s := range a.report().GetSnapshots() {
			if s.GetSnapshotId() == "user" && s.GetPresent() {
				base = s.GetGuid()
			}
		}
		return base != 0
	})
	bs := b.secondary(1, a)
	bs.Snapshots = []*tarnv1.WantedSnapshot{{SnapshotId: "user", Guid: base}}
	b.assign(bs)
	a.write("later\n")
	c.until("the copy has both", func() bool {
		text, err := b.fs.Read(b.dataset())
		return err == nil && text == "kept\nlater\n" && inSync(a, b)()
	})
	a.kill()
	rollBack(t, a, zfs.GUID(base))
	a.start()
	c.until("the active one is back", func() bool { return a.report().GetWritable() })
	waits := func(after string) {
		t.Helper()
		b.kill()
		b.start()
		c.until("the copy says so after "+after, func() bool {
			r := b.report()
			return r.GetError().GetCode() == rolledBackCode && r.GetReady() && r.GetError().GetRetrying()
		})
		if r := b.report(); len(r.GetDivergentCopies()) > 0 {
			t.Fatalf("after %s the copy has put its data aside", after)
		}
		c.reads(b, b.dataset(), "kept\nlater\n")
	}
	waits("the rollback")
	c.reads(a, a.dataset(), "kept\n")
	a.change(func(as *tarnv1.Assignment) { as.Peers[0].ResyncGeneration = 1 })
	b.change(func(as *tarnv1.Assignment) { as.ResyncGeneration = 1 })
	c.until("the resync is served", func() bool { return a.serves(b, 1) })
	waits("a read and a resync")
	c.must(errors.Join(a.fs.Snapshot(t.Context(), a.dataset()+"@hourly"), b.fs.Snapshot(t.Context(), b.dataset()+"@hourly")))
	c.until("tarn has taken its own", func() bool { return naming.IsReplication(zfs.History(a.snapshots(a.dataset())).Newest().Name) })
	waits("snapshots of another tool")
	a.write("anew\n")
	c.until("the copy follows", func() bool {
		text, err := b.fs.Read(b.dataset())
		return err == nil && text == "kept\nanew\n" && inSync(a, b)()
	})
	c.until("it has nothing to say any more", func() bool { return b.report().GetError() == nil })
	c.until("what it had is kept aside", func() bool { return len(b.report().GetDivergentCopies()) == 1 })
	text, err := b.fs.Read(b.report().GetDivergentCopies()[0].GetDataset())
	if err != nil || text != "kept\nlater\n" {
		t.Errorf("kept aside is %q, %v", text, err)
	}
}

const rolledBackCode = tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK
