// Package cloneguard remembers that a clone of this machine, such as a resumed snapshot of a VM, acts as the host.
//
// The record outlasts a restart of the agent, and ends with a reboot. docs/internals/design/0004-lives.md has the reasons.
package cloneguard
