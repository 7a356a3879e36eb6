// Package wire is the protocol between an agent and its dead-man: the messages, the clock of their deadlines, and the
// file that selects a watchdog or a packet filter.
//
// A dead-man outlives its agent, also during an upgrade. So the JSON names never change.
package wire
