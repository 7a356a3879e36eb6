// Package controlplane runs one control-plane node: it opens the Raft log, the state machine, the API
// and the gossip ring, serves Raft and the API on one TLS port, and runs the leader's tasks while this
// node is the leader.
//
// It hides the order in which these start, depend on each other and stop. New returns an idle Node;
// Run owns every goroutine.
//
// It may import every package below controlplane, raftfsm, metrics and
// controlplane/gossip (as an observer: a hint, never a proof). Never zfs or agent.
//
// It guarantees that a node whose state machine or log cannot be trusted stops with an error instead
// of answering requests.
package controlplane
