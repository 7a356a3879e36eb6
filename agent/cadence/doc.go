// Package cadence takes the snapshots of all active replicas of a pool: those that are
// due together in one atomic call.
//
// Snapshots are due at multiples of a share's interval on the wall clock. A share without writes since
// its newest snapshot (its head) gets none. Every new head is published on the board that secondaries
// read.
//
// A round first lists the datasets. It lists the snapshots of a dataset only if the head may have
// changed, if a user's snapshot is wanted, or after five minutes. Because of this order, a snapshot
// that another tool takes in between is newer than the reported Tracking.AsOf, never older. A new
// snapshot is looked up by name, so the cost of a round does not grow with the number of snapshots.
// Every listing goes into the replica's catalog.
package cadence
