// Package lease renews a host's right to serve writes, and tells the dead-man when that right ends.
//
// A Keeper renews one lease for all shares of the host and reports whether a replica may be writable
// under an epoch now. A lease runs from the time its request was sent, on a clock that counts suspend.
// A margin before its end the Keeper stops reporting it as held, so that the agent can unmount in
// time. At its end the dead-man, a separate process that outlives a killed or stopped agent, unmounts
// regardless. No lease is used before the dead-man has confirmed its deadline.
//
// A standing right never expires, and the dead-man does not guard it until it is revoked.
//
// docs/operate/fencing.md has the rules of leases. No decision here depends on the wall clock.
package lease
