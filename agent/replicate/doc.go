// Package replicate brings one replica's dataset into the state that its assignment asks for. It
// creates, adopts, receives, demotes and removes datasets, and puts diverged data aside.
//
// A Worker reads facts from the storage, picks an action with the pure function step, executes it
// and reports. Marks are a dataset's local tarn:* properties; a head is its newest snapshot.
// Read from the top down, as references between the files go: round.go is the loop, step.go and
// roles.go decide, execute.go dispatches the actions, read.go reads the facts, and worker.go and
// state.go hold the state. DESIGN.md explains the decisions.
//
// Storage, exports, lease and transport are small interfaces. A crash at any point leads to the
// same final state. No data is discarded (no forced receive, recursive destroy or rollback), and
// a dataset without this replica's marks is never touched, unless the replica is to adopt it.
package replicate
