package replicate

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/retention"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// knownHeads bounds how many heads are remembered until they have arrived.
const knownHeads = 128

// view is what other goroutines may see of a worker.
type view struct {
	report    *tarnv1.ReplicaReport // everything but lag and progress
	head      zfs.GUID
	clock     lagClock
	behind    int
	follow    *stream.Following
	pull      *stream.Pull
	received  retention.Periods
	lastState zfs.GUID
	flags     string // of the streams by which the dataset came to be
}

// measure tells the clock what the source said last, which it gives, too.
func (v *view) measure() (seen stream.Seen, ok bool) {
	if v.follow != nil {
		seen, ok = v.follow.Seen()
	}
	if ok {
		v.clock.saw(seen.GUID, seen.AsOf)
	}
	v.clock.holds(v.head)
	return seen, ok
}

// addLag measures the lag of a secondary.
func (v *view) addLag(r *tarnv1.ReplicaReport, now time.Time) {
	r.LagBytes, r.LagSnapshots = -1, int64(v.behind)
	if seen, ok := v.measure(); ok {
		if seen.GUID == v.head {
			r.LagBytes, r.LagSnapshots = seen.Dirty, 0
		} else {
			r.LagSnapshots = max(r.LagSnapshots, 1)
		}
	}
	if lag, ok := v.clock.lag(now); ok && r.GetReady() {
		r.Lag = durationpb.New(lag)
	}
}

// lagClock measures how far behind a secondary is, on this host's monotonic clock
// alone: the age of the latest instant at which this copy was known equal to the
// source's live data.
type lagClock struct {
	asOf  time.Time // zero: never known
	known map[zfs.GUID]time.Time
	order []zfs.GUID
}

// reset forgets everything: another source, another history.
func (c *lagClock) reset() { *c = lagClock{} }

// saw learns that the source's live data were equal to head at asOf.
func (c *lagClock) saw(head zfs.GUID, asOf time.Time) {
	if head == 0 || asOf.IsZero() {
		return
	}
	if c.known == nil {
		c.known = map[zfs.GUID]time.Time{}
	}
	old, ok := c.known[head]
	if !ok {
		c.order = append(c.order, head)
	}
	if asOf.After(old) {
		c.known[head] = asOf
	}
	for len(c.order) > knownHeads {
		delete(c.known, c.order[0])
		c.order = c.order[1:]
	}
}

// holds learns that this copy is at head.
func (c *lagClock) holds(head zfs.GUID) {
	if t := c.known[head]; t.After(c.asOf) {
		c.asOf = t
	}
}

// lag is the age now; ok is false while it is not known.
func (c *lagClock) lag(now time.Time) (d time.Duration, ok bool) {
	if c.asOf.IsZero() {
		return 0, false
	}
	return max(0, now.Sub(c.asOf)), true
}

// stepAsOf turns a step's age into an instant of this clock. The answer took a
// round trip at most since begun.
func stepAsOf(s stream.Step, begun time.Time) time.Time {
	if s.Age < 0 {
		return time.Time{}
	}
	return begun.Add(-time.Duration(s.Age))
}
