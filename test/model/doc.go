// Package model checks the promotion protocol by exhaustive search. It runs the product's own
// decisions (state machine, reconciler, leases and the replica's worker) in a simulated world, and
// holds every reachable state to the laws of docs/internals/design/0003-model.md. It has tests only.
package model
