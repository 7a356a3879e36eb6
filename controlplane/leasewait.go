package controlplane

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// keepLeaseWait records this leader's lease.wait in the log when that is due, so that later leaders
// wait long enough for its leases (see reconcile.Policy.WaitDue). since is when lead was last called
// for this term.
func (n *Node) keepLeaseWait(ctx context.Context, term uint64, since time.Time) error {
	policy := n.policy()
	for ctx.Err() == nil {
		v := n.fsm.View()
		due, after := policy.WaitDue(v, time.Since(since))
		if !due {
			awaitChange(ctx, v.Changed(), after)
			continue
		}
		n.log.Info("leases: the log's wait changes to this node's lease.wait", "from", v.LeaseWait(), "to", policy.LeaseWait)
		if err := n.decide(ctx, &raftv1.Command{Verb: &raftv1.Command_SetLeaseWait{
			SetLeaseWait: &raftv1.SetLeaseWait{Wait: durationpb.New(policy.LeaseWait), LedTerm: term},
		}}); err != nil {
			return err
		}
	}
	return nil
}

// awaitChange blocks until changed fires, ctx ends or, unless d is 0, d has passed.
func awaitChange(ctx context.Context, changed <-chan struct{}, d time.Duration) {
	var late <-chan time.Time
	if d > 0 {
		late = time.After(d)
	}
	select {
	case <-ctx.Done():
	case <-changed:
	case <-late:
	}
}
