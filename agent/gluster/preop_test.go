package gluster

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"tarn/test/chaos/nfs"
)

// tapped returns a connection to a brick whose calls pass through tap.
func tapped(brick net.Conn, tap func(call)) net.Conn {
	near, far := net.Pipe()
	go func() {
		defer brick.Close()
		copyRecords(brick, far, func(record decoder) bool { tap(decodeCall(record)); return true })
	}()
	go func() {
		defer far.Close()
		_, _ = io.Copy(far, brick)
	}()
	return near
}

// spoilPostOps returns a tap that empties each xattrop after a change, as if the head had died before its post-op.
func spoilPostOps(on *atomic.Bool) func(call) {
	var changed atomic.Bool
	return func(c call) {
		switch {
		case !on.Load() || c.program != fileProgram:
		case c.procedure == procWrite || c.procedure == procUnlink || c.procedure == procRename:
			changed.Store(true)
		case changed.Load() && (c.procedure == procXattrop || c.procedure == procXattrop+1):
			for _, counters := range countersIn(c.arguments[16+8*(c.procedure-procXattrop)+4:]) {
				clear(counters)
			}
		}
	}
}

// waitsForTheThird waits until the host reaches two bricks, and serves or has refused to. It reports whether it has refused.
func (h *host) waitsForTheThird() bool {
	h.c.t.Helper()
	h.c.until("a decision about two bricks", func() bool {
		return h.report.Writable || strings.Contains(h.report.Error.GetMessage(), errOutdated.Error())
	})
	if h.report.Writable || h.report.Mirror.HasQuorum {
		h.c.t.Errorf("%s serves with an outdated brick", h.ip)
	}
	return !h.report.Writable
}

// While z is away, a acknowledges a change, and dies before its post-op has reached b. Then z returns.
func TestAcknowledgedChangeOutlivesItsHead(t *testing.T) {
	for name, change := range map[string]func(*ledger, context.Context, *nfs.Hard, *file) error{"write": (*ledger).write, "rename": (*ledger).rename, "unlink": (*ledger).unlink} {
		t.Run(name, func(t *testing.T) {
			var spoiling atomic.Bool
			c, a, b, z := three(t, func(c *cluster) { c.tap = spoilPostOps(&spoiling) })
			l, mount := &ledger{}, a.hard()
			f := l.newFile()
			c.must(l.write(c.ctx, mount, f))
			c.healed()
			c.kill(z)
			r := a.replica()
			c.until("two bricks", func() bool { return r.holds(func() bool { return r.clients[partOwn].links[2] == nil }) })
			spoiling.Store(true)
			c.must(change(l, c.ctx, mount, f))
			c.kill(a)
			spoiling.Store(false)
			if z.start(); !z.waitsForTheThird() {
				c.serving()
				c.verify(l, b, z)
			}
			a.start()
			c.settle(l)
		})
	}
}

// The window that remains. A rename has reached only the brick of a when all hosts die, and its client repeats it. GlusterFS
// heals both names as links of one file, and a rename between such links succeeds without a change. No content is lost.
func TestRepeatedRenameKeepsTheOldName(t *testing.T) {
	var holding atomic.Bool
	c, a, _, _ := three(t, func(c *cluster) {
		c.tap = func(sent call) {
			if sent.program == fileProgram && sent.procedure == procRename && holding.Load() {
				<-c.ctx.Done()
			}
		}
	})
	mount, answered := a.hard(), make(chan error, 1)
	c.must(mount.Write(c.ctx, "old", 0, []byte("data")))
	mount.Forget(c.ctx, "old")
	holding.Store(true)
	go func() { answered <- mount.Rename(c.ctx, "old", "new") }()
	c.until("the rename on one brick", func() bool { _, err := os.Stat(a.mount + "/brick/new"); return err == nil })
	c.kill(c.hosts...)
	holding.Store(false)
	c.startAll()
	c.serving()
	c.must(<-answered)
	for _, h := range c.hosts {
		for _, name := range []string{"new", "old"} { // if "old" is gone, so is a limit of the manual
			if got, err := reader(c.ctx, h.hard())(name); string(got) != "data" || err != nil {
				t.Errorf("through %s, %s reads %q, %v", h.ip, name, got, err)
			}
		}
	}
}

// Without a backlog in the reports, the leader would call the outdated replica active.
func TestOutdatedBrickIsReportedWithoutAWrite(t *testing.T) {
	c, a, b, z := three(t)
	c.kill(z)
	c.until("the record", func() bool { return b.replica().outdatedSlot() == 2 })
	c.kill(a)
	z.start()
	z.waitsForTheThird()
	c.until("a backlog", func() bool { return b.lags(z) })
	a.start()
	c.serving()
	c.healed()
}

// While z is back but still outdated, the full brick of a misses a write. So a and b are no pair any more.
func TestRecordDoesNotHideANewerBacklog(t *testing.T) {
	c, a, b, z := three(t, func(c *cluster) { c.hosts[0].limit() })
	first, second := b.create("first", ""), b.create("second", "")
	c.refuseHealers(a, b, z)
	c.kill(z)
	c.must(b.client().write(c.ctx, first, 0, "one"))
	z.start()
	c.serving()
	c.connected()
	filler := a.fill()
	c.must(b.client().write(c.ctx, second, 0, "two"))
	c.until("two backlogs", func() bool { return b.lags(a) && b.lags(z) })

	c.cut(a, z)
	r, answer := a.replica(), pair{}
	c.until("a decision about two bricks", func() bool {
		r.locked(func() { answer = r.pairs[2] })
		return answer != pair{}
	})
	if !errors.Is(answer.differs, errOutdated) {
		t.Errorf("a host goes on with a brick that lacks a write: %+v", answer)
	}
	c.must(os.Remove(filler))
	c.refuseHealers()
	c.mend()
	c.serving()
	c.healed()
	z.stores("first", "one")
	a.stores("second", "two")
}
