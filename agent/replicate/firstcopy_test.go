package replicate

import (
	"testing"

	"tarn/agent/stream"
)

// TestNewCopyWaitsForTheFirstSnapshot: it does not ask every second, and asks at once when the feed
// tells of a snapshot.
func TestNewCopyWaitsForTheFirstSnapshot(t *testing.T) {
	c := newCluster(t, 2)
	a, b := c.hosts[0], c.hosts[1]
	a.start()
	b.start()
	w, err := NewWorker(b.worker.cfg) // the test takes its steps
	c.must(err)
	w.s.a = b.secondary(1, a)
	w.followSource()
	defer w.unfollow()

	w.failed(doPullStaging, stream.ErrUnreachable)
	f := w.failures[doPullStaging]
	if pause := f.until.Sub(f.last); pause > shortPause {
		t.Errorf("a source that did not answer is left alone for %s", pause)
	}
	w.failed(doPullStaging, stream.ErrNothing)
	w.followSource()
	if pause := f.until.Sub(f.last); pause != feedPatience {
		t.Errorf("a source without a snapshot is left alone for %s", pause)
	}
	a.assign(a.active(1))
	c.until("the snapshot ends the pause", func() bool {
		w.followSource()
		return f.until.IsZero()
	})
}
