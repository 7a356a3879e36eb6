package replicate

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestUnchangedShareMovesWithoutAStream(t *testing.T) {
	for name, before := range map[string]func(a, b *testHost) error{
		"idle": func(_, _ *testHost) error { return nil },
		"new property": func(a, _ *testHost) error {
			return a.fs.Set(t.Context(), a.dataset(), map[string]string{"exec": off})
		},
		"written copy": func(_, b *testHost) error { return b.fs.Write(b.dataset(), "stray\n", true) },
	} {
		t.Run(name, func(t *testing.T) {
			c, a, b := pairOn(t, inMemory)
			a.write("data\n")
			c.until("in sync", inSync(a, b))
			c.must(before(a, b))
			c.reusesHead = true
			head := zfs.GUID(a.head())
			if final := c.demote(a, b, 1); final != head {
				t.Fatalf("the final snapshot is %v, want the head %v", final, head)
			}
			c.activate(b, a, 2, head)
			b.write("more\n")
			c.reads(b, b.dataset(), "data\nmore\n")
			if got, err := allProperties(t.Context(), b.fs, b.dataset()); err != nil || (got["exec"].Value == off) != (name == "new property") {
				t.Errorf("exec is %v: %v", got["exec"], err)
			}
		})
	}
}

func TestLastWriteIsSentAlthoughTheHeadMayBeReused(t *testing.T) {
	c, a, b := pairOn(t, inMemory)
	c.until("in sync", inSync(a, b))
	c.reusesHead = true
	a.write("last\n")
	c.activate(b, a, 2, c.demote(a, b, 1))
	c.reads(b, b.dataset(), "last\n")
}

// snapshottedAtUnmount is a storage on which another tool takes a snapshot just before each unmount.
type snapshottedAtUnmount struct{ testStorage }

func (s snapshottedAtUnmount) Unmount(ctx context.Context, name string, force bool) error {
	return errors.Join(s.Snapshot(ctx, name+"@hourly"), s.testStorage.Unmount(ctx, name, force))
}

// The source sends its final snapshot without a further listing.
func TestStoppedSourceKnowsTheSnapshotBeforeItsFinalOne(t *testing.T) {
	c, a, b := pairOn(t, func(t *testing.T, i int) testStorage {
		return []testStorage{snapshottedAtUnmount{inMemory(t, i)}, inMemory(t, i)}[i]
	})
	c.until("in sync", inSync(a, b))
	c.demote(a, b, 1)
	g, err := a.worker.Grant(b.id)
	if _, known := g.Stopping.Named("hourly"); !known {
		t.Errorf("the grant has %v: %v", g.Stopping, err)
	}
}

// remountsOnlyAlone is a storage whose mounts stay read-only if readonly is not the only property that is set.
type remountsOnlyAlone struct{ testStorage }

func (s remountsOnlyAlone) Set(ctx context.Context, name string, props map[string]string) error {
	if d, _ := s.Dataset(ctx, name); d.Mounted && props[zfs.PropReadOnly] == off && len(props) > 1 {
		props = maps.Clone(props)
		delete(props, zfs.PropReadOnly)
	}
	return s.testStorage.Set(ctx, name, props)
}

func TestWritableIsReportedOnlyOfAWritableMount(t *testing.T) {
	c, a, b := pairOn(t, func(t *testing.T, i int) testStorage { return remountsOnlyAlone{inMemory(t, i)} })
	c.until("in sync", inSync(a, b))
	c.until("the copy is exported", func() bool { _, ok := b.exported(); return ok })
	c.activate(b, a, 2, c.demote(a, b, 1))
	if d, err := b.fs.Dataset(t.Context(), b.dataset()); err != nil || d.ReadOnly {
		t.Errorf("it is reported as writable, and is read-only: %v", err)
	}
}

// zfs receive -F destroys the owner's newest snapshot and leaves its bookmark, just before a promotion.
func TestFinalSnapshotHidesNoDoubtfulCursor(t *testing.T) {
	c, a, b := pairInPlace(t, inMemory)
	a.write("replaced\n")
	c.until("in sync", inSync(a, b))
	b.kill()
	a.kill()
	all := a.snapshots(a.dataset())
	head := all[len(all)-1]
	c.must(a.mem.Bookmark(t.Context(), head.FullName(), a.dataset()+"#"+naming.Cursor(head.GUID, "another-copy")))
	c.must(a.mem.Snapshot(t.Context(), a.dataset()+"@received"))
	c.must(a.mem.DestroySnapshots(t.Context(), a.dataset(), head.Name))
	a.want = a.assignment(tarnv1.Role_ROLE_FENCED, 1)
	a.want.OpId, a.want.Peers = "op", a.peers()
	a.start()
	c.until("demoted", func() bool { return a.report().GetDemoteAck() != nil })
	versions, err := a.mem.Versions(t.Context(), a.dataset())
	if err != nil || slices.ContainsFunc(versions, func(v zfs.Version) bool { return v.GUID == head.GUID }) {
		t.Errorf("a bookmark of the replaced history is left among %v, %v", versions, err)
	}
}
