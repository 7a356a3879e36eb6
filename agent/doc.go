// Package agent is the daemon of a storage host. It needs no root if the host has a helper.
//
// It registers the host, polls its assignments, runs a worker for each assigned replica, reports their state, and
// serves streams to other agents. It is level-triggered: it compares the assignments with the running workers.
// assemble.go shows its parts, and run.go the order in which they start and end.
//
// The host's other programs are the packages helper, deadman and rootcmd. It imports none of them. Of the control
// plane, it and its parts import only client, identity and gossip.
//
// A starting host serves no write without a right, and an unassigned dataset is destroyed only on an order to purge it.
// When Run returns nil, no share is exported writable, except after ErrRestart.
package agent
