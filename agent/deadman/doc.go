// Package deadman is the program that fences a host's datasets when their lease ends, even if the agent hangs or is dead.
// It runs as root.
//
// Its loop takes deadlines from the agent, hands them over to a successor, and keeps a watchdog or a packet filter set to
// them. Package wire has its protocol, and lease.Deadman is the agent's end of it.
package deadman
