package replicate

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/agent/verify"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// knownHeads limits the number of announced heads that are remembered until they arrive.
const knownHeads = 128

// view is the part of a worker's state that other goroutines may read. Worker.mu guards it.
type view struct {
	report       *tarnv1.ReplicaReport // everything but lag and progress
	head         zfs.GUID
	instant      zfs.GUID // the last known one
	clock        lagClock
	behind       int
	follow       *stream.Following
	pull         *stream.Pull
	comparing    *comparing
	pause        PauseStage
	blocks       verify.Source
	received     retention.Periods
	earlier      uint64            // see naming.MarkEarlier
	taken        uint64            // see naming.MarkTaken
	gone         map[zfs.GUID]bool // see retention.Config.Gone; it is replaced, never changed
	quota        bool              // the dataset has one
	lastState    zfs.GUID
	listable     *zfs.History // see Worker.listable
	flags        string       // of the streams by which the dataset was received
	own          bool         // the dataset exists, and has the replica's marks
	closed       bool         // see state.closed
	mayLeaveSite bool         // see sourceChecks
}

// measure updates the lag clock from the source's last announced head, and returns that announcement.
func (v *view) measure() (seen stream.Seen, ok bool) {
	if v.follow != nil {
		seen, ok = v.follow.Seen()
	}
	if ok {
		v.clock.recordSource(seen.GUID, seen.AsOf)
	}
	v.clock.holds(v.head)
	return seen, ok
}

// addLag sets the lag fields in a secondary's report.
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

// lagClock measures the lag of a secondary: the age of the latest time at which the source's live data
// is known to have equaled this replica's head. It uses only this host's monotonic clock.
type lagClock struct {
	asOf  time.Time // zero: never known
	known map[zfs.GUID]time.Time
	order []zfs.GUID
	// lostHead is set from the loss of the newest state until the lag is known again.
	lostHead bool
}

// reset clears the clock, for a new source or a new history.
func (c *lagClock) reset() { *c = lagClock{lostHead: c.lostHead} }

// recordSource records that the source's live data equaled the snapshot head at the time asOf.
func (c *lagClock) recordSource(head zfs.GUID, asOf time.Time) {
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

// holds records that this replica has received the snapshot head.
func (c *lagClock) holds(head zfs.GUID) {
	if t := c.known[head]; t.After(c.asOf) {
		c.asOf, c.lostHead = t, false
	}
}

// lag returns the lag at the time now. ok is false while it is unknown.
func (c *lagClock) lag(now time.Time) (d time.Duration, ok bool) {
	if c.asOf.IsZero() {
		return 0, false
	}
	return max(0, now.Sub(c.asOf)), true
}

// stepAsOf converts the age that the source reported for a snapshot into a local time. It counts from
// begun, the start of the request, so the round trip can only make the lag look larger.
func stepAsOf(s stream.Step, begun time.Time) time.Time {
	if s.Age < 0 {
		return time.Time{}
	}
	return begun.Add(-time.Duration(s.Age))
}
