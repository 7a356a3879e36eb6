package replicate

import (
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// equalAfter reports whether the copy claims that it had all the source's data of a time after t.
func (h *testHost) equalAfter(t time.Time) bool {
	since := time.Since(t)
	lag := h.report().GetLag()
	return lag != nil && lag.AsDuration() < since
}

// awaitRest returns when the source's rounds use a listing from before, if its ZFS allows that.
func (h *testHost) awaitRest(copied *testHost) {
	p := pooled(h.fs)
	h.c.until("the pool is at rest", func() bool {
		before := p.Revision(h.pool)
		for range 2 {
			now := time.Now()
			h.c.until("another round", func() bool { return copied.equalAfter(now) })
		}
		return p.Revision(h.pool) == before
	})
}

// unheld releases the holds on the replica's snapshots, and returns those. A failure shows in the caller's next step.
func (h *testHost) unheld() []zfs.Version {
	list := h.snapshots(h.dataset())
	for _, v := range list {
		holds, _ := h.fs.Holds(h.c.t.Context(), v.FullName())
		for _, hold := range holds {
			_ = realzfs.Zfs("release", hold.Tag, v.FullName())
		}
	}
	return list
}

// TestChangesBehindTheInventory changes an idle source without tarn. The copy's lag has to count from that change,
// until the copy has the same data again.
func TestChangesBehindTheInventory(t *testing.T) {
	for _, change := range []struct {
		name string
		do   func(*testHost) error
		// gone means that the source has no data any more that a copy could equal.
		gone bool
	}{
		{"write", func(a *testHost) error { return a.fs.Write(a.dataset(), "three\n", false) }, false},
		{"rollback", func(a *testHost) error {
			list := a.unheld()
			return realzfs.Zfs("rollback", "-r", list[len(list)-2].FullName())
		}, false},
		{"rename", func(a *testHost) error { return realzfs.Zfs("rename", a.dataset(), a.pool+"/away") }, true},
		{"destroy", func(a *testHost) error {
			a.unheld()
			return realzfs.Zfs("destroy", "-r", "-f", a.dataset())
		}, true},
		{"export", func(a *testHost) error {
			a.c.t.Cleanup(func() { _ = realzfs.Import(pooled(a.fs).pool) }) // it fails after each try but the last
			return realzfs.Export(pooled(a.fs).pool, "-f")
		}, true},
	} {
		t.Run(change.name, func(t *testing.T) {
			realzfs.Require(t)
			c, a, b := pairOn(t, onPools)
			for _, text := range []string{"one\n", "two\n"} {
				a.write(text)
				c.until("in sync", inSync(a, b))
			}
			a.change(func(as *tarnv1.Assignment) { as.Established = true }) // or a lost dataset is created anew
			a.awaitRest(b)
			c.until("the change is made", func() bool { return change.do(a) == nil })
			changed := time.Now()
			c.until("some rounds have passed", func() bool {
				if b.equalAfter(changed) && (change.gone || !a.equal(b)) {
					t.Fatalf("the lag is understated: %v", b.report())
				}
				return time.Since(changed) > 5*cadenceOf(a.fs)
			})
			if change.name == "write" {
				c.until("the write arrives", inSync(a, b))
			}
		})
	}
}
