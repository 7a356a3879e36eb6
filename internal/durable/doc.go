// Package durable writes small files atomically, so that they survive a crash or a power loss. It is
// used for state such as a host's identity and its mounts.
//
// It imports only the standard library.
package durable
