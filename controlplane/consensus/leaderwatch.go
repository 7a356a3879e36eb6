package consensus

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"tarn/internal/loop"
)

// watchLeader makes a follower start an election as soon as its leader has been silent for the
// heartbeat timeout. raft itself checks only every one to two timeouts, so it can take three, during
// which no leases are renewed. Jitter of a tenth of the timeout keeps followers from starting at the
// same moment.
func (n *Node) watchLeader(ctx context.Context, r *raft.Raft) error {
	timeout := n.cfg.Timeouts.Heartbeat
	for ctx.Err() == nil {
		left := max(0, time.Until(r.LastContact().Add(timeout)))
		if r.State() == raft.Leader { // its last contact is old, and is renewed when it steps down
			left = timeout
		}
		_ = loop.Sleep(ctx, left+timeout/100+rand.N(timeout/10))
		if leader, _ := r.LeaderWithID(); leader == "" || r.State() != raft.Follower || time.Since(r.LastContact()) < timeout {
			continue
		}
		if err := forceHeartbeatCheck(r); err != nil {
			return fmt.Errorf("end the wait for the leader: %w", err)
		}
	}
	return nil
}

// forceHeartbeatCheck makes a follower compare its last contact with the heartbeat timeout now. raft
// does that when the timeout is shortened, so it lengthens the timeout and restores it.
func forceHeartbeatCheck(r *raft.Raft) error {
	usual := r.ReloadableConfig()
	longer := usual
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	if err := r.ReloadConfig(longer); err != nil {
		return err
	}
	return r.ReloadConfig(usual)
}

// HearsLeader reports whether this node leads, or gets a leader's heartbeats. raft sends five to ten in a timeout.
func (n *Node) HearsLeader() bool {
	r, err := n.running()
	if err != nil {
		return false
	}
	leader, _ := r.LeaderWithID()
	return n.IsLeader() || leader != "" && time.Since(r.LastContact()) < n.cfg.Timeouts.Heartbeat/4
}
