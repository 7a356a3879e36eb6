// Package workflow has the methods of tarn.v1 that consist of calls of other methods. It reaches the
// cluster only through a client, so every step is authorized and audited as the caller.
//
// A control-plane node runs a workflow with a client of its own services. A workflow derives the
// remaining steps from the cluster's state, so it can be repeated after any failure.
package workflow
