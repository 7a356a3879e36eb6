// Package mirror runs the replicas of writable shares, which mirror each write synchronously.
//
// A Replica combines a replicate.Worker, which tends the dataset and its snapshots, with an Engine,
// which mirrors and serves the files. The relay carries the engine's connections between hosts over
// mutual TLS, and admits only the hosts of the share's other replicas.
//
// docs/internals/design/0010-writable.md has the protocol and its reasons.
package mirror
