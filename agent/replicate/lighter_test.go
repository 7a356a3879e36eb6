package replicate

import (
	"sync/atomic"
	"testing"

	"tarn/agent/naming"
	"tarn/zfs"
)

// TestPoolWithoutAFeatureOfTheStream: streams of compressed blocks need a feature of the
// target's pool for each way of compressing. One that is refused is asked for anew, without.
func TestPoolWithoutAFeatureOfTheStream(t *testing.T) {
	c := newCluster(t, 2)
	a, b := c.hosts[0], c.hosts[1]
	var refuse atomic.Bool
	refuse.Store(true)
	b.mem.Before = func(_ int, op, object string) error {
		if op == "receive" && refuse.Swap(false) {
			return &zfs.Error{Op: op, Object: object, Class: zfs.ErrUnsupported, Text: "pool must be upgraded to receive this stream"}
		}
		return nil
	}
	a.lease.set(1)
	a.assign(a.active(1))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	keeps := func(flags string) func() bool {
		return func() bool { ds, _, _ := b.fs.Peek(b.dataset()); return ds.Local(naming.MarkFlags) == flags }
	}
	c.until("writable", func() bool { return a.report().GetWritable() })
	a.write("one\n")
	c.until("in sync", inSync(a, b))
	c.until("the first copy does without", keeps("large-blocks"))
	// A copy that took such streams before somebody's data were compressed in another way.
	c.must(b.fs.Set(t.Context(), b.dataset(), map[string]string{naming.MarkFlags: "compressed+large-blocks"}))
	b.worker.Look()
	refuse.Store(true)
	a.write("two\n")
	c.until("in sync again", inSync(a, b))
	c.until("and so does an increment", keeps("large-blocks"))
	c.until("nothing is told", func() bool { return b.report().GetError() == nil })
}
