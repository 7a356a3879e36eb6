package controlplane

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"tarn/controlplane/consensus"
	"tarn/controlplane/reconcile"
	"tarn/internal/loop"
	raftv1 "tarn/proto/tarn/raft/v1"
)

const (
	// hashEvery is how many log entries pass before the leader logs the hash of its state, so that a
	// node with a different state notices. It must be below the number of hashes that raftfsm
	// remembers, or no node could compare.
	hashEvery = 512
	hashCheck = 10 * time.Second
)

func (n *Node) openLeader() error {
	var err error
	n.loop, err = reconcile.NewLoop(reconcile.Config{
		State:     n.fsm,
		Proposer:  n.commands,
		Soft:      n.soft,
		Leases:    n.leases,
		Policy:    n.policy(),
		NewID:     newID,
		ThirdVote: n.quorum.ThirdVote,
		Logger:    n.log,
		Promoted:  n.countPromotion,
		Measure: func(took time.Duration, _ int) {
			n.counters.ReconcileDuration.WithLabelValues().Observe(took.Seconds())
		},
	})
	return err
}

func (n *Node) policy() reconcile.Policy {
	policy := reconcile.DefaultPolicy()
	policy.LeaseWait = n.cfg.Lease.Wait
	policy.Stonith = stonithRules(n.cfg.Stonith)
	return policy
}

// lead runs the leader's tasks for one term, until ctx ends or one of them fails.
func (n *Node) lead(ctx context.Context, term uint64) error {
	n.log.Info("this node leads", "term", term)
	now := time.Now()
	// The grants of earlier leaders are unknown, so assume that every host has just been granted a
	// lease.
	n.leases.Lead(now)
	n.soft.Lead(now)
	if err := n.openLog(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.gate.run(ctx, n.decide) })
	group.Go(func() error { return n.keepLeaseWait(ctx, term, now) })
	group.Go(func() error { return n.loop.Run(ctx) })
	group.Go(func() error { return n.recordDiscardedLogs(ctx) })
	group.Go(func() error { return n.recordLags(ctx) })
	group.Go(func() error { return n.compareHashes(ctx) })
	group.Go(func() error { return n.gossip.Lead(ctx, term) })
	group.Go(func() error { return n.comparePolicies(ctx) })
	group.Go(func() error { return n.notifyAsLeader(ctx) })
	if len(n.cfg.Stonith) > 0 {
		group.Go(func() error { return n.switchOff(ctx) })
	}
	err := group.Wait()
	// Discard the agents' reports, so that a stale read cannot show them as current.
	n.soft.Lead(time.Now())
	// Discard the grants too. If this node is elected again, it answers requests before lead is
	// called, and must not take this term's grants for the latest ones.
	n.leases.Lead(time.Time{})
	n.log.Info("this node no longer leads", "term", term)
	return err
}

// openLog prepares the log for this leader's commands: it raises the version of an old or new log, and writes the cluster
// id into a new one. If the log belongs to another cluster, it stops the node.
func (n *Node) openLog(ctx context.Context) error {
	mine, stored := n.material.Identity().Cluster, n.fsm.View().ClusterID()
	if stored != "" && stored != mine {
		err := fmt.Errorf("the log is of cluster %q, this node's certificate of %q", stored, mine)
		n.consensus.Fail(err)
		return err
	}
	if err := n.gate.open(ctx, n.decide); err != nil || stored == mine {
		return err
	}
	return n.decide(ctx, &raftv1.Command{Verb: &raftv1.Command_InitCluster{
		InitCluster: &raftv1.InitCluster{ClusterId: mine},
	}})
}

// decide proposes a command on the leader's own behalf. It also returns an error if the state machine
// rejects the command.
func (n *Node) decide(ctx context.Context, cmd *raftv1.Command) error {
	result, err := n.commands.Propose(ctx, cmd)
	if err != nil {
		return err
	}
	if result.Err != nil {
		return result.Err
	}
	return nil
}

// compareHashes makes every node compare its state hash with the leader's: once per term, which covers
// state that was restored or replayed at startup, and then every hashEvery entries.
func (n *Node) compareHashes(ctx context.Context) error {
	last, first := n.fsm.View().Index(), true
	for range loop.Ticks(ctx, hashCheck) {
		v := n.fsm.View()
		if v.Index()-last < hashEvery && !first {
			continue
		}
		_, err := n.commands.Propose(ctx, &raftv1.Command{Verb: &raftv1.Command_CheckHash{
			CheckHash: &raftv1.CheckHash{Index: v.Index(), Hash: v.Hash()},
		}})
		if _, gone := errors.AsType[*consensus.NotLeaderError](err); gone {
			return nil
		}
		if err == nil {
			last, first = v.Index(), false
		}
	}
	return nil
}

// newID returns a version 7 UUID.
func newID() string { return uuid.Must(uuid.NewV7()).String() }
