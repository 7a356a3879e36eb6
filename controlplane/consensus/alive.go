package consensus

import (
	"context"
	"errors"
	"fmt"
)

// ErrNotAlive means that Raft's main loop or the state machine did not respond in time.
var ErrNotAlive = errors.New("no sign of life")

// Alive returns nil once raft's main loop has answered a new request, and the state machine has
// applied all entries that were committed at the call. It says nothing about leadership. It returns
// ErrNotAlive if ctx ends first, ErrNotRunning outside of Run, or an error from reading the log.
func (n *Node) Alive(ctx context.Context) error {
	r, err := n.running()
	if err != nil {
		return err
	}
	index := r.CommitIndex()
	// Any answer, even "not the leader", proves that the main loop runs. A leader that reaches no
	// majority answers once it steps down.
	err = n.await(ctx, r.VerifyLeader())
	if errors.Is(err, ErrUnknownOutcome) && ctx.Err() != nil {
		return fmt.Errorf("%w: raft's main loop does not answer", ErrNotAlive)
	}
	command, err := n.lastCommand(index)
	if err != nil {
		return err
	}
	if n.fsm.wait(ctx, command) != nil {
		return fmt.Errorf("%w: the state machine is at entry %d and does not get to %d", ErrNotAlive, n.fsm.applied.Load(), command)
	}
	return nil
}
