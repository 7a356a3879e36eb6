// Package deadman is the program that fences a host's datasets when their lease ends, even if the agent hangs or is dead.
// It runs as root. Package lease has its timers and its protocol.
package deadman
