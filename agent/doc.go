// Package agent is the daemon that runs on a storage host.
//
// It registers the host's pools, polls its assignments, runs one replicate.Worker per assigned
// replica, reports their state, holds the lease without which nothing is writable, serves streams to
// other agents, gossips, and exposes metrics. It is level-triggered: it compares the full set of
// assignments with the running workers.
//
// It may import its own sub-packages, zfs, metrics, proto, and the agent-facing packages of the
// control plane: client, identity and gossip.
//
// It guarantees that a starting host serves no writes until it has a lease, that it never destroys an
// unassigned dataset, and that no share is writable when Run returns (except with ErrRestart).
package agent
