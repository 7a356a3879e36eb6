// Package consensus is the replicated log: it turns bytes into committed,
// ordered entries that every control-plane node applies.
//
// It hides hashicorp/raft and its storage, transport, logging, membership and known bugs. It does not
// interpret the entries: the caller supplies the state machine and the leader's tasks.
//
// It may import controlplane/identity; raftfsm is seen only as a raft.FSM.
//
// It guarantees that an acknowledged proposal is committed, that an unknown outcome is reported as
// unknown, and that a read after ReadIndex is linearizable. The leader's tasks run on one node per
// term, after all entries of earlier terms are applied.
package consensus
