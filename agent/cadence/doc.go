// Package cadence takes the snapshots of all active replicas of a pool: those that are
// due together in one atomic call.
//
// Due times are multiples of a share's interval on the calendar. A share without writes
// since its newest snapshot gets none. Every new head is published on the board that
// followers read.
//
// A round lists the datasets, and then snapshots only where they decide something: where
// the newest one may have changed, where a user's snapshot is wanted, and
// after five minutes. A snapshot that is taken by others in between is then younger than the claim
// "equal as of", never older. A new snapshot is looked up by name, so that a round costs the same
// however long snapshots are kept. Every listing goes into the replica's catalog.
package cadence
