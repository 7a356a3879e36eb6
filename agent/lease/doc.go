// Package lease is the agent's side of the right to serve writes, and the
// dead-man that enforces the end of that right.
//
// A Keeper renews one lease for all shares of the host and answers one question:
// may this replica be writable under this epoch now? A lease counts from when
// its request was sent, on a clock that goes on during suspend; a margin before
// its end the Keeper says no, so that the agent can unmount by itself. At the end
// the dead-man, a process of its own that outlives a killed or stopped agent,
// unmounts regardless. No lease is used before the dead-man has confirmed its end.
//
// A standing right has no end in time, and the dead-man does not guard it while it lasts.
//
// Of tarn the package imports proto and internal/durable only. docs/operate/fencing.md has the rules
// of leases. Wall clocks decide nothing here.
package lease
