// Package client is the control plane's Go client, for agents, the command line and other programs
// (see docs/reference/compatibility.md): one Connect client per service over one mTLS transport.
//
// It hides which node leads. A call that reaches a follower is redirected to the leader. A call whose
// outcome is unknown is retried with the same idempotency key until its context ends, and the cluster
// executes it only once.
//
// It is a leaf: proto, internal/durable, Connect and the standard library only.
//
// It promises that every attempt has a deadline, that no goroutine outlives a call, and that errors
// which a retry cannot cure are returned at once.
package client
