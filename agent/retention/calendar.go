package retention

import (
	"slices"
	"sync"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxClockJump is the largest difference between two sources of time that is accepted at once.
const maxClockJump = 24 * time.Hour

// doubtFor is how long the wall clock must stay more than maxClockJump ahead before it is trusted.
const doubtFor = time.Hour

// calendar provides the time against which snapshot ages are measured. A wrong clock must not make
// snapshots expire, so a forward jump of more than a day is not trusted at once. A backward jump is
// harmless: more snapshots are kept.
type calendar struct {
	at   time.Time     // the last trusted wall-clock time; zero before the first reading
	when time.Duration // the monotonic time of that reading
	// doubting is true while the wall clock is far ahead of that. since is the monotonic time at which
	// that began.
	doubting bool
	since    time.Duration
	// alone is true while no other clock is known, and the doubt therefore does not end.
	alone bool
}

// now returns the time against which to measure ages. wall is the wall-clock time, and mono the
// monotonic time since any fixed moment. The first call takes witness, unless it is zero, as the last
// trusted time. Later snapshots prove nothing, since they got their times from the clock in question.
func (c *calendar) now(witness, wall time.Time, mono time.Duration) time.Time {
	if c.at.IsZero() {
		c.at, c.when = witness, mono
	}
	if expected := c.at.Add(mono - c.when); !c.at.IsZero() && wall.Sub(expected) > maxClockJump {
		if !c.doubting {
			c.doubting, c.since = true, mono
		}
		if mono-c.since < doubtFor || c.alone {
			return expected
		}
	}
	c.at, c.when, c.doubting = wall, mono, false
	return wall
}

// witness returns the time of the last snapshot that is at least doubtFor old, or zero. A clock that
// jumped shortly before the agent's start may have dated the younger ones.
func witness(versions zfs.History, wall time.Time) time.Time {
	for _, v := range slices.Backward(versions) {
		if v.Kind == zfs.KindSnapshot && !v.Creation.IsZero() && wall.Sub(v.Creation) >= doubtFor {
			return v.Creation
		}
	}
	return time.Time{}
}

// NoAge is a time at which no snapshot has expired.
var NoAge = time.Unix(0, 0)

// Clocks compares this host's clock with those of the leader and of the other hosts of its shares. It is
// safe for concurrent use. A nil Clocks disputes nothing.
type Clocks struct {
	born time.Time
	wall func() time.Time

	mu sync.Mutex
	// leader is the leader's time at the moment heard. It is zero before the first answer.
	leader, heard time.Time
	// compared is true once a leader has compared the peers' clocks.
	compared, peerDiffers bool
}

// NewClocks returns the Clocks of an agent that starts now.
func NewClocks() *Clocks { return &Clocks{born: time.Now(), wall: time.Now} }

// now returns the host's wall-clock time.
func (c *Clocks) now() time.Time {
	if c == nil {
		return time.Now().Round(0)
	}
	return c.wall().Round(0)
}

// Hear takes the leader's answer to a report.
func (c *Clocks) Hear(answer *tarnv1.ReportResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader, c.heard = answer.GetSentAt().AsTime(), time.Now()
	if answer.PeerClockDiffers != nil {
		c.compared, c.peerDiffers = true, answer.GetPeerClockDiffers()
	}
}

// Disputed reports whether another clock differs from this host's by more than a day. The leader's clock
// is extrapolated, because a host with a wrong clock may no longer accept its certificate.
func (c *Clocks) Disputed() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peerDiffers || !c.leader.IsZero() && c.now().Sub(c.leader.Add(time.Since(c.heard))).Abs() > maxClockJump
}

// unchecked reports whether the clock has not been compared yet, and whether the agent has started recently.
func (c *Clocks) unchecked() (unchecked, recently bool) {
	if c == nil {
		return false, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.compared, time.Since(c.born) < doubtFor
}

// clockStep is how far a snapshot may be dated before an earlier one without counting as misdated.
const clockStep = time.Minute

// misdated returns, for each of snaps, the GUID of an earlier snapshot whose time shows that its own is too
// early; or 0.
func misdated(snaps zfs.History, now time.Time) (proofs []zfs.GUID) {
	proofs = make([]zfs.GUID, len(snaps))
	var latest zfs.Version
	for i, s := range snaps {
		if latest.Creation.Sub(s.Creation) > clockStep {
			proofs[i] = latest.GUID
		} else if s.Creation.After(latest.Creation) && !s.Creation.After(now) {
			latest = s
		}
	}
	return proofs
}

// Redated returns snaps, which must be ordered by createtxg, with times that never fall. Snapshots that were
// taken while a clock was behind get the latest times that they can have had: the last of them that of its
// successor, or now, and the others keep their distances to it. A snapshot from the future gets the time of
// its successor. snaps itself is returned if its times are in order.
func Redated(snaps zfs.History, now time.Time) (dated zfs.History, changed bool) {
	if slices.IsSortedFunc(snaps, func(a, b zfs.Version) int { return a.Creation.Compare(b.Creation) }) {
		return snaps, false
	}
	proofs := append(misdated(snaps, now), 0)
	dated = slices.Clone(snaps)
	next, shift := now, time.Duration(0)
	for i, s := range slices.Backward(snaps) {
		switch {
		case proofs[i] == 0:
			shift = 0
		case proofs[i+1] == 0:
			shift = next.Sub(s.Creation)
		}
		if at := s.Creation.Add(shift); at.Before(next) || i == len(snaps)-1 {
			next = at
		}
		dated[i].Creation = next
	}
	return dated, true
}
