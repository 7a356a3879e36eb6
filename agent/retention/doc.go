// Package retention decides which snapshots of a replica stay on its host, and removes the
// others.
//
// A state is removed only for a reason that is true now; docs/use/retention.md lists the reasons.
//
// The decision is a pure function (input.decide) of the snapshots, their holds, the GUIDs that the
// control plane protects, and the share's policy. It is local: another host cannot order a removal. A
// Pruner gathers those facts and carries out the decision.
package retention
