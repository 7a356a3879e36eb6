package consensus

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// watchLeader makes a follower ask for votes as soon as its leader has been silent for the
// heartbeat timeout. raft itself looks every one to two timeouts, so it needs up to three, and
// nobody renews leases meanwhile. A random tenth keeps followers from asking at the same moment.
func (n *Node) watchLeader(ctx context.Context, r *raft.Raft) error {
	timeout := n.cfg.Timeouts.Heartbeat
	for ctx.Err() == nil {
		pause(ctx, max(0, time.Until(r.LastContact().Add(timeout)))+timeout/100+rand.N(timeout/10))
		if leader, _ := r.LeaderWithID(); leader == "" || r.State() != raft.Follower || time.Since(r.LastContact()) < timeout {
			continue
		}
		if err := lookNow(r); err != nil {
			return fmt.Errorf("end the wait for the leader: %w", err)
		}
	}
	return nil
}

// lookNow makes a follower compare its last contact with the heartbeat timeout. raft does that
// when the timeout is shortened.
func lookNow(r *raft.Raft) error {
	usual := r.ReloadableConfig()
	longer := usual
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	if err := r.ReloadConfig(longer); err != nil {
		return err
	}
	return r.ReloadConfig(usual)
}
