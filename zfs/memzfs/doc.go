// Package memzfs is an in-memory storage engine for tests of the agent and for test/sim. It is fast, rejects the
// operations that ZFS rejects, and can inject a failure before or after any operation.
//
// The content of a dataset is a single byte slice. The methods that it has follow the semantics of
// zfstest.Host. Nothing is durable: a Host stands for a pool that outlives the simulated process under
// test. The package may import only zfs.
//
// Properties are inherited, and mounts nest. There are no directories, so one mount never hides another.
package memzfs
