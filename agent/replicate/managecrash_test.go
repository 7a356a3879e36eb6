package replicate

import (
	"sync/atomic"
	"testing"

	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// TestCrashesOfATakeover kills the process at every storage operation of taking a
// dataset over, and of giving it back.
func TestCrashesOfATakeover(t *testing.T) {
	t.Parallel()
	crashes{1, 1, 4}.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c := newCluster(t, 1)
		a := c.hosts[0]
		a.foreign(foreignName)
		before := a.portrait(foreignName)
		a.lease.set(1)
		a.assign(manages(a.active(1), foreignName))
		dead := a.dieAt(at)
		a.start()
		writable := func() bool { return a.report().GetWritable() }
		c.recover(a, dead.Load, writable)
		c.until("taken over", writable)
		if got, _ := a.fs.Read(a.dataset()); got != "day 0\nday 1\nday 2\n" {
			testenv.Broken(t, "%q", got)
			t.FailNow()
		}
		if ds, _, _ := a.fs.Peek(a.dataset()); ds.Mountpoint != "/"+foreignName {
			t.Fatalf("mounted at %s", ds.Mountpoint)
		}
		a.lease.set(0)
		a.assign(manages(a.assignment(tarnv1.Role_ROLE_RELEASING, 1), foreignName))
		c.until("given back", func() bool { return a.report().GetGone() })
		if now := a.portrait(foreignName); now != before {
			t.Fatalf("was\n%s\nis\n%s", before, now)
		}
		return dead
	})
}

func TestCrashesOfGivingBack(t *testing.T) {
	t.Parallel()
	crashes{1, 1, 4}.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c := newCluster(t, 2)
		a, b := c.hosts[0], c.hosts[1]
		a.foreign(foreignName)
		before := a.portrait(foreignName)
		a.lease.set(1)
		a.assign(manages(a.active(1), foreignName))
		b.assign(b.secondary(1, a))
		a.start()
		b.start()
		c.until("in sync", inSync(a, b)) // so that there are holds
		b.kill()
		a.lease.set(0)
		dead := a.dieAt(at)
		a.assign(manages(a.assignment(tarnv1.Role_ROLE_RELEASING, 1), foreignName))
		gone := func() bool { return a.report().GetGone() }
		c.recover(a, dead.Load, gone)
		c.until("given back", gone)
		if now := a.portrait(foreignName); now != before {
			t.Fatalf("was\n%s\nis\n%s", before, now)
		}
		return dead
	})
}

// TestCrashesOfACopysTakeover does the same to a copy with data of its own.
func TestCrashesOfACopysTakeover(t *testing.T) {
	t.Parallel()
	crashes{1, 2, 4}.each(t, func(t *testing.T, at crash) *atomic.Bool {
		c := newCluster(t, 2)
		a, b := c.hosts[0], c.hosts[1]
		a.foreign(foreignName)
		a.replicate(foreignName, b, backupName, "daily-0", "daily-1")
		c.must(b.fs.Set(t.Context(), backupName, map[string]string{zfs.PropReadOnly: off}))
		c.must(b.fs.Mount(t.Context(), backupName))
		c.must(b.fs.Write(backupName, "its own\n", false))
		c.must(b.fs.Snapshot(t.Context(), backupName+"@own"))
		a.lease.set(1)
		a.assign(manages(a.active(1), foreignName))
		a.start()
		c.until("active is writable", func() bool { return a.report().GetWritable() })
		b.assign(manages(b.secondary(1, a), backupName))
		dead := b.dieAt(at)
		b.start()
		c.recover(b, dead.Load, inSync(a, b))
		c.until("copy follows", inSync(a, b))
		c.until("copy recorded", func() bool { return len(b.report().GetDivergentCopies()) == 1 })
		if got, _ := b.fs.Read(b.report().GetDivergentCopies()[0].GetDataset()); got != "day 0\nday 1\nits own\n" || b.heard("full") > 0 {
			testenv.Broken(t, "%q aside, steps %v", got, b.steps)
			t.FailNow()
		}
		b.clean()
		return dead
	})
}
