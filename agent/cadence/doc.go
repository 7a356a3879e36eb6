// Package cadence takes the snapshots of all active replicas of a pool: those that are
// due together in one atomic call.
//
// Due times are multiples of a share's interval on the calendar. A share without writes
// since its newest snapshot gets none. Every new head is published on the board that
// followers read.
//
// A round lists the datasets, and then snapshots only where they decide something: where
// nothing seems written, where a user's snapshot is wanted, and after five minutes. A
// snapshot that somebody else takes in between is then younger than the claim "equal as
// of", never older. What was taken is looked up by name, so that a round costs the same
// however long snapshots are kept. What a round has seen goes into the replica's catalog.
package cadence
