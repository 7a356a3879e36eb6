// Package reconcile turns the agents' reports into commands. Step is pure: from a view of the
// replicated state and a snapshot of the reports it derives the commands that bring the two together.
// Loop runs Step on the leader.
//
// It decides when a replica counts as in_sync, how a promotion advances, which data a failover lost,
// where replicas are added and removed, and how often a measurement is written to the log. It may import raftfsm (its
// View), controlplane/schedule, observe and assignment, and the proto packages.
//
// It guarantees that an unchanged cluster yields no command, so the log grows with decisions and not
// with time; that any step may be lost or repeated; and that a new owner is proposed only after a
// proof that the old one has stopped (docs/use/promotion.md).
package reconcile
