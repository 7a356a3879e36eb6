package consensus

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"tarn/internal/loop"
)

// leadPause is the delay before the leader's tasks are restarted after a failure.
const leadPause = time.Second

// leadState records the last term in which this node, as leader, became ready to serve reads.
type leadState struct {
	ready   atomic.Uint64
	changed signal
	changes atomic.Uint64 // elections won since start
}

// runLeadership runs the leader's tasks whenever this node leads, never twice at a time. raft's
// LeaderCh delivers only the latest state, so two "true" in a row mean that leadership was lost and
// regained. The old tasks are therefore stopped at every notification.
func (n *Node) runLeadership(ctx context.Context, r *raft.Raft) error {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return nil
		case leads := <-r.LeaderCh():
			stop()
			stop = func() {}
			n.lead.changed.fire()
			if leads {
				stop = n.startLead(ctx, r)
			}
		}
	}
}

// startLead starts the leader's tasks, and returns a function that cancels them and waits for their
// end.
func (n *Node) startLead(ctx context.Context, r *raft.Raft) (stop func()) {
	n.lead.changes.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.leadTerm(ctx, r)
	}()
	return func() {
		cancel()
		<-done
	}
}

func (n *Node) leadTerm(ctx context.Context, r *raft.Raft) {
	for ctx.Err() == nil {
		err := n.leadOnce(ctx, r)
		if ctx.Err() != nil {
			return
		}
		n.cfg.Logger.Warn("leader's work failed, it will be tried again", "term", r.CurrentTerm(), "err", err)
		_ = loop.Sleep(ctx, leadPause)
	}
}

func (n *Node) leadOnce(ctx context.Context, r *raft.Raft) error {
	term := r.CurrentTerm()
	if err := n.Barrier(ctx); err != nil {
		return fmt.Errorf("wait for earlier entries: %w", err)
	}
	if r.State() != raft.Leader || r.CurrentTerm() != term {
		return n.notLeader()
	}
	n.lead.ready.Store(term)
	n.lead.changed.fire()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.runPromotions(ctx, r, term) })
	if n.cfg.Lead != nil {
		g.Go(func() error { return n.cfg.Lead(ctx, term) })
	}
	return g.Wait()
}

// LeadTerm returns the term that this node leads, once it has committed an entry in that term and so
// has applied all earlier ones. Right after an election it waits for that. It returns a
// *NotLeaderError if the node does not lead.
func (n *Node) LeadTerm(ctx context.Context) (uint64, error) {
	r, err := n.running()
	if err != nil {
		return 0, err
	}
	return n.awaitReady(ctx, r)
}

// awaitReady implements LeadTerm for a running raft.
func (n *Node) awaitReady(ctx context.Context, r *raft.Raft) (uint64, error) {
	for {
		changed := n.lead.changed.wait()
		if r.State() != raft.Leader {
			return 0, n.notLeader()
		}
		if term := r.CurrentTerm(); n.lead.ready.Load() == term {
			return term, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-n.ended:
			return 0, ErrNotRunning
		}
	}
}
