package observe

import "time"

// slack is the tolerated difference between the monotonic clock and the others. The clocks are read
// one after the other, and are slightly adjusted all the time.
const slack = time.Second

// pauses detects time that the monotonic clock has missed. That clock stops while a machine is
// suspended and, with most hypervisors, while a virtual machine is frozen. A suspension shows in the
// boot clock, and a freeze when the wall clock is corrected.
type pauses struct {
	looked time.Time
	asleep time.Duration
}

// look returns the time that the monotonic clock has missed since the last call, or a negative value
// if the wall clock was set back. It returns 0 within slack. asleep is how long the system has been
// suspended since boot.
func (p *pauses) look(now time.Time, asleep time.Duration) time.Duration {
	counted, wall := now.Sub(p.looked), now.Round(0).Sub(p.looked.Round(0))
	first := p.looked.IsZero()
	lost := max(0, asleep-p.asleep)
	p.looked, p.asleep = now, max(asleep, p.asleep)
	return judgePause(first, counted, wall, lost)
}

// judgePause computes the result of look. counted and wall are the same interval, measured by the
// monotonic and by the wall clock; asleep is the suspended time within it.
func judgePause(first bool, counted, wall, asleep time.Duration) time.Duration {
	switch step := wall - counted; {
	case first:
		return 0
	case asleep > slack:
		return asleep
	case step > slack || step < -slack:
		return step
	}
	return 0
}

// forgetAfterPause discards all reports, as at the start of a leadership, if the monotonic clock has
// missed time. Reports would otherwise seem younger than they are, and the loss of a failover smaller.
// Grants are kept: at worst the wait for a lease is longer than needed. The caller holds s.mu.
func (s *State) forgetAfterPause(now time.Time) {
	lost := s.pausedFor(now)
	if lost == 0 || s.since.IsZero() {
		return
	}
	s.reset(now)
	s.notify()
	if s.cfg.Wakened != nil {
		s.cfg.Wakened(lost)
	}
}

// pausedFor returns the time that the monotonic clock has missed since the last call, see
// pauses.look. The caller has the lock.
func (s *State) pausedFor(now time.Time) time.Duration {
	var asleep time.Duration
	if s.cfg.Asleep != nil {
		asleep = s.cfg.Asleep()
	}
	return s.pauses.look(now, asleep)
}
