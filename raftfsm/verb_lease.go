package raftfsm

import (
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// maxLeaseWait is the longest wait that a command may set. The configuration has the same limit.
const maxLeaseWait = time.Hour

// setLeaseWait stores how long a new leader must wait for outstanding leases. Raising it is always
// safe. Lowering it is safe only if the proposer has led for the old duration within the current term.
// A command planned in an earlier term is refused, because other leaders may have granted leases in
// between.
func (tx *txn) setLeaseWait(c *raftv1.SetLeaseWait) *Error {
	wait, term := c.GetWait().AsDuration(), tx.cmd.GetProposerTerm()
	switch {
	case !c.GetWait().IsValid() || wait <= 0 || wait > maxLeaseWait:
		return refuse(InvalidArgument, "wait", "must be more than 0 and at most %s", maxLeaseWait)
	case wait < tx.s.leaseWait && (term == 0 || c.GetLedTerm() != term):
		return refuse(Aborted, "led_term", "the wait of %s was not waited out in this term", tx.s.leaseWait)
	}
	tx.s.leaseWait = wait
	return nil
}
