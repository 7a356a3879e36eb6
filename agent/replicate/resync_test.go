package replicate

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/internal/testenv"
)

// resyncPair is a pair that is in sync, whose owner takes no snapshot by itself for an hour.
func resyncPair(t *testing.T, on maker) (c *cluster, a, b *testHost) {
	c, a, b = pairOn(t, on)
	c.until("in sync", inSync(a, b))
	a.ask(0)
	c.until("owner looked once more", func() bool {
		tr, _ := a.worker.cfg.Cadence.Tracking(a.replica)
		return tr.Idle
	})
	return c, a, b
}

// ask gives the owner an assignment in which its peers want a resync.
func (h *testHost) ask(generation uint64) {
	as := h.active(1)
	as.Cadence = durationpb.New(time.Hour)
	for _, p := range as.GetPeers() {
		p.ResyncGeneration = generation
	}
	h.assign(as)
}

// resync gives a secondary an assignment that wants a resync.
func (h *testHost) resync(of *testHost, generation uint64) {
	as := h.secondary(1, of)
	as.ResyncGeneration = generation
	h.assign(as)
}

func (h *testHost) resynced(generation uint64) func() bool {
	return func() bool { return h.report().GetResyncGeneration() == generation }
}

func TestResyncBringsWhatIsWritten(t *testing.T) { everywhere(t, resyncBringsWhatIsWritten) }

func resyncBringsWhatIsWritten(t *testing.T, on maker) {
	c, a, b := resyncPair(t, on)
	for g := uint64(1); g <= 4; g++ {
		a.write(fmt.Sprintf("written before resync %d\n", g))
		if g%2 == 0 { // whoever hears of it first
			a.ask(g)
			c.until("owner has served", func() bool { return a.serves(b, g) })
			b.resync(a, g)
		} else {
			b.resync(a, g)
			a.ask(g)
		}
		c.until("resynced", b.resynced(g))
		if !a.equal(b) {
			testenv.Broken(t, "resync %d is done, and the copy lacks what was written before", g)
			t.FailNow()
		}
	}
	heads := len(a.snapshots(a.dataset()))
	b.resync(a, 5)
	a.ask(5)
	c.until("resync of an unwritten share", b.resynced(5))
	if n := len(a.snapshots(a.dataset())); n != heads {
		t.Errorf("a resync of what nobody wrote to took %d snapshots", n-heads)
	}
	a.clean()
	b.clean()
}

// serves reports that the owner says of its head that it is enough for a resync.
func (h *testHost) serves(peer *testHost, generation uint64) bool {
	t, _ := h.worker.cfg.Cadence.Tracking(h.replica)
	return t.Resynced[peer.replica] == generation
}

func TestResyncOutlastsRestarts(t *testing.T) {
	c, a, b := resyncPair(t, inMemory)
	a.write("before\n")
	a.kill()
	b.resync(a, 1)
	c.until("owner is missed", func() bool { return b.report().GetError() != nil })
	if b.resynced(1)() {
		t.Error("resynced while the owner was down")
	}
	b.kill()
	b.start()
	a.ask(1)
	a.start()
	c.until("resynced after both began anew", b.resynced(1))
	if !a.equal(b) {
		testenv.Broken(t, "the copy lacks what was written before")
	}
}

// An owner that is cut off from the leader does not hear of a resync. Then the clock decides.
func TestResyncThatTheOwnerDoesNotHearOf(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	a.write("before\n")
	b.resync(a, 1)
	c.until("resynced", b.resynced(1))
	if !a.equal(b) {
		testenv.Broken(t, "the copy lacks what was written before")
	}
}
