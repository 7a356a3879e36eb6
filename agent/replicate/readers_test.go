package replicate

import (
	"context"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func (h *testHost) isMounted() bool {
	d, _, _ := h.fs.Peek(h.dataset())
	return d.Mounted
}

// mountByHand mounts the dataset, and returns when the worker has read that and has nothing more to do.
func (h *testHost) mountByHand() {
	h.c.must(h.fs.Mount(h.c.t.Context(), h.dataset()))
	h.worker.Look()
	h.c.until("the mount is seen", func() bool {
		seen := make(chan bool)
		h.worker.jobs <- func(context.Context) { seen <- !h.worker.stale && h.worker.s.mounted() }
		return <-seen
	})
}

func TestOwnerThatWaitsCanBeRead(t *testing.T) {
	c, a, _ := pair(t)
	a.lease.set(0)
	c.until("closed", func() bool { d, _, _ := a.fs.Peek(a.dataset()); return !d.Mounted && d.ReadOnly })
	a.mountByHand()
	a.lease.set(1)
	c.until("served again", func() bool { return a.report().GetWritable() })
}

func TestHiddenCopyCanBeReadUntilItIsInTheWay(t *testing.T) {
	c, a, b := pair(t)
	hidden := b.secondary(1, a)
	hidden.ReplicationType = tarnv1.ReplicationType_REPLICATION_TYPE_DR
	b.assign(hidden)
	a.write("one\n")
	c.until("in sync and unmounted", func() bool { return inSync(a, b)() && !b.isMounted() })
	b.mountByHand()
	a.write("two\n")
	if c.until("in sync", inSync(a, b)); !b.isMounted() {
		t.Fatal("the read-only mount was removed")
	}
	b.worker.cfg.Team.askToClear()
	b.worker.Look()
	c.until("unmounted", func() bool { return !b.isMounted() })
}
