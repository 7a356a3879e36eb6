package replicate

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// knownHeads bounds how many heads are remembered until they have arrived.
const knownHeads = 128

// view is what other goroutines may see of a worker.
type view struct {
	report *tarnv1.ReplicaReport // everything but lag and progress
	head   zfs.GUID
	clock  lagClock
	behind int
	follow *stream.Following
	ahead  ahead
	pull   *stream.Pull
	flags  string // of the streams by which the dataset came to be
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
		if r.Error == nil {
			r.Error = v.ahead.problem(seen)
		}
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

// ahead is a copy whose source named one of the copy's older snapshots as its newest. That
// alone is nothing: word of a head may be older than the pull that went beyond it.
type ahead struct {
	head   zfs.GUID  // newest here
	source zfs.GUID  // newest there, which is here too; 0: the copy is not ahead
	since  time.Time // from here on at the latest the copy had head
}

// after keeps the beginning of what goes on.
func (a ahead) after(before ahead) ahead {
	if a.head == before.head && a.source == before.source {
		a.since = before.since
	}
	return a
}

// problem is what the source's word says of it: an instant after this copy had its newest
// snapshot, the source's live data were equal to an older one. nil as long as that may be
// old news.
func (a ahead) problem(seen stream.Seen) *tarnv1.ReplicaError {
	if a.source == 0 || seen.GUID != a.source || !seen.AsOf.After(a.since) {
		return nil
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK, Since: timestamppb.New(a.since), Retrying: true,
		Message: fmt.Sprintf("follow: the primary is at snapshot %s, and this copy has newer ones, up to %s: somebody has rolled the primary back, or destroyed its snapshots "+
			"(what only the copy has is put aside at the next write to the primary, resync, or restart of this agent; to go back to it, promote this replica before)", a.source, a.head),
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
