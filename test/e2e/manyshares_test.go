package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestManySharesDrained takes shares with a replica each through their life: made, moved away
// from a host that is drained, deleted. It does so with -among shares at once, and in four parts.
// Each has a new cluster. Two parts come before and two after, since the speed of a machine drifts.
func TestManySharesDrained(t *testing.T) {
	if suite.among == 0 {
		t.Skip("a measurement, not a check: -among 2000 takes it")
	}
	took := map[int]time.Duration{}
	part := suite.among / 4
	for i, shares := range []int{part, part, suite.among, part, part} {
		t.Run(fmt.Sprintf("%d-of-%d", i+1, shares), func(t *testing.T) {
			c := start(t, dev.Options{Servers: 1, Agents: 3, Zones: 3, Pace: 4, Storage: suite.storage})
			c.shareType("gold", "60s")
			c.raiseQuota(int64(4 * suite.among))
			took[shares] += c.lifeOf(shares)
		})
	}
	t.Logf("FIGURE 4 times the shares take %.1f times as long", 4*took[suite.among].Seconds()/took[part].Seconds())
}

func (c *cluster) lifeOf(shares int) time.Duration {
	c.t.Helper()
	begun := time.Now()
	c.stage("made", shares, func() {
		c.createShares(shares)
		c.available(shares)
	})
	c.stage("replicated", shares, func() {
		c.createReplicas()
		c.count("replicas in sync", shares, &tarnv1.ListReplicasRequest{ReplicaState: tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC})
	})
	const drained = "agent1"
	c.stage("drained of "+drained, shares, func() {
		if _, err := c.api.Hosts.DrainHost(c.t.Context(), &tarnv1.DisableHostRequest{Id: drained, Reason: "measured"}); err != nil {
			c.t.Fatal(err)
		}
		c.count("replicas on "+drained, 0, &tarnv1.ListReplicasRequest{Host: drained})
	})
	if _, err := c.api.Hosts.EnableHost(c.t.Context(), &tarnv1.GetRequest{Id: drained}); err != nil {
		c.t.Fatal(err)
	}
	c.stage("deleted", shares, func() {
		c.deleteShares(shares)
		c.count("replicas", 0, &tarnv1.ListReplicasRequest{})
	})
	return time.Since(begun)
}

// stage prints how long work took, and the processor time of all nodes for each share.
func (c *cluster) stage(what string, shares int, work func()) {
	c.t.Helper()
	used, begun := c.processorTime(), time.Now()
	work()
	c.t.Logf("FIGURE %d shares %s in %s, %s of processor time each", shares, what,
		time.Since(begun).Round(100*time.Millisecond), (c.processorTime().minus(used).all() / time.Duration(shares)).Round(100*time.Microsecond))
}

// count waits until so many replicas are as asked for.
func (c *cluster) count(what string, want int, of *tarnv1.ListReplicasRequest) {
	c.t.Helper()
	of.Limit, of.AllProjects = 1, true
	c.eventually(time.Hour, fmt.Sprintf("%d %s", want, what), func(ctx context.Context) error {
		list, err := c.api.Replicas.ListReplicas(ctx, of)
		if err == nil && int(list.GetTotal()) != want {
			err = fmt.Errorf("there are %d", list.GetTotal())
		}
		return err
	})
}

// everyShare is the list of all shares, page by page.
func (c *cluster) everyShare() (all []*tarnv1.Share) {
	c.t.Helper()
	for page := ""; ; {
		list, err := c.api.Shares.ListShares(c.t.Context(), &tarnv1.ListSharesRequest{PageToken: page})
		if err != nil {
			c.t.Fatal(err)
		}
		all = append(all, list.GetShares()...)
		if page = list.GetNextPageToken(); page == "" {
			return all
		}
	}
}

func (c *cluster) deleteShares(shares int) {
	c.t.Helper()
	var copies []*tarnv1.Replica
	for page := ""; ; {
		list, err := c.api.Replicas.ListReplicas(c.t.Context(), &tarnv1.ListReplicasRequest{PageToken: page})
		if err != nil {
			c.t.Fatal(err)
		}
		for _, r := range list.GetReplicas() {
			if r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
				copies = append(copies, r)
			}
		}
		if page = list.GetNextPageToken(); page == "" {
			break
		}
	}
	c.parallel(len(copies), func(ctx context.Context, i int) error {
		_, err := c.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: copies[i].GetId()})
		return err
	})
	c.count("replicas", shares, &tarnv1.ListReplicasRequest{})
	all := c.everyShare()
	c.parallel(len(all), func(ctx context.Context, i int) error {
		_, err := c.api.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: all[i].GetId()})
		return err
	})
}
