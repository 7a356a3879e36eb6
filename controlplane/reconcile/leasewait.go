package reconcile

import (
	"time"

	"tarn/raftfsm"
)

// Nodes can have different lengths of leases, at least while a new configuration is rolled out.
// Grants are not in the log. So a new leader could wait too briefly for leases that an earlier
// one granted. The log therefore has the time to wait:
//
//   - A leader grants nothing before that time is at least its own LeaseWait.
//   - Every leader waits for the longer of the two.
//   - A leader lowers the log's time to its own once it has led for as long as the log's
//     time. No earlier lease can be left then.

// Wait returns how long after a possible grant an owner may still write, whichever leader granted the
// lease.
func (p Policy) Wait(v *raftfsm.View) time.Duration { return max(p.LeaseWait, v.LeaseWait()) }

// MayGrant reports whether this leader may grant leases: the log must make later leaders wait long
// enough for them. Confirm the leadership after the request has arrived, and read v after that.
func (p Policy) MayGrant(v *raftfsm.View) bool { return v.LeaseWait() >= p.LeaseWait }

// WaitDue reports whether the leader has to write its own LeaseWait into the log now. led is how
// long it has led. If it has to do so later, after is the time until then. after is 0 if only a
// change of the state can make it due.
func (p Policy) WaitDue(v *raftfsm.View, led time.Duration) (due bool, after time.Duration) {
	logged := v.LeaseWait()
	switch {
	case logged == p.LeaseWait:
		return false, 0
	case logged < p.LeaseWait || led >= logged:
		return true, 0
	}
	return false, logged - led
}
