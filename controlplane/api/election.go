package api

import (
	"context"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"tarn/internal/loop"
)

const (
	// quickRefusals is the number of calls in a second that do not wait for a leader, so that none does in a small cluster.
	quickRefusals = 50
	// longestElectionWait is less than the time after which an agent gives up on a node, with the default times.
	longestElectionWait = 1500 * time.Millisecond
)

// electionWait holds the calls of agents while there is no leader. A thousand hosts that repeat refused calls would
// leave the nodes no time to elect one.
type electionWait struct {
	cluster Cluster
	quick   *rate.Limiter
}

func newElectionWait(c Cluster) electionWait {
	return electionWait{cluster: c, quick: rate.NewLimiter(quickRefusals, quickRefusals)}
}

// wait returns when a leader is known, or in time for the caller to be refused and try another node.
func (w electionWait) wait(ctx context.Context) {
	if w.cluster.HearsLeader() || w.quick.Allow() {
		return
	}
	limit := longestElectionWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)*2/3)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for ctx.Err() == nil && !w.cluster.HearsLeader() {
		_ = loop.Sleep(ctx, rand.N(longestElectionWait/3)) // at random, so that the callers do not go on together
	}
}
