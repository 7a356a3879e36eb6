// Package inplace keeps a host's record of its replicas in place: those whose datasets have readable names
// outside of the agent's base.
//
// The record belongs to the process that runs as root, which is the helper or an agent without one. It
// decides which datasets outside of the base the helper changes and the dead-man fences. Names and paths
// come from other hosts, so a claim is checked before it is recorded.
//
// It imports zfs and binds.
package inplace
