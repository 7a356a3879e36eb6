// Package discard carries the decisions of a Raft log that was put aside after two opposite takeovers into the surviving
// log (docs/internals/design/0008-two-servers.md).
//
// The server that gives way compares its last state with that at its takeover (Compare), and keeps the result (Store).
// The leader repeats each withdrawal of a right, and records the rest in a message (Record).
package discard
