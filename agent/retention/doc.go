// Package retention decides which snapshots of a replica stay on its host, and removes the
// others.
//
// The decision is a pure function (input.decide) of the snapshots, who holds them, what
// the control plane counts on, and the share's policy. It is local: no other host can have
// anything removed here. A Pruner gathers those facts and carries the decision out.
package retention
