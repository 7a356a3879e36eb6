// Package observe holds the leader's soft state: the agents' latest reports, when each host was last
// heard from, when a lease could last have been granted, and the timers of promotions. None of it is
// in the Raft log; a new leader starts empty, asks for full reports and gives every host a grace
// period.
//
// Of tarn it imports proto/tarn/v1 only. It reads no clock: every method takes now, which must carry
// Go's monotonic reading (time.Now) and never be used on another machine. The monotonic clock misses
// time while a machine is frozen. That errs on the safe side for lease expiry; all other state is
// discarded when the boot clock or the wall clock reveals such a pause (pause.go).
//
// It is safe for concurrent use, and a Snapshot never changes.
package observe
