// Package replicate lives one replica's life on a storage host.
//
// It hides how a dataset gets from what it is to what an assignment wants:
// creation, receiving, demotion, rejoining with other history put aside, and
// removal. Step is a pure function from observed facts to the next action; a
// Worker observes, executes, reports.
//
// Read from the top down: round.go is the loop, step.go and roles.go decide,
// execute.go hands each action to the file that does it, read.go reads the
// facts, worker.go and state.go have what is remembered. References between the
// files go in that direction.
//
// It may import zfs, the protocol messages, and of the agent cadence, naming, retention and
// stream. Storage, exports, lease and transport are small interfaces.
//
// It promises that any crash at any step ends in the same place, that no data
// are thrown away (no forced receive, no recursive destroy, no rollback), and
// that nothing without this replica's own local marks is ever touched.
package replicate
