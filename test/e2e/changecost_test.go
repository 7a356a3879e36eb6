package e2e

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"tarn/agent"
	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestChangeAmongMany makes and deletes two hundred shares on a host that has none, and on a
// host of another cluster that has as many as -among says. The two take turns, since the speed of
// a machine drifts. It prints what a share costs all processes together.
func TestChangeAmongMany(t *testing.T) {
	if suite.among == 0 {
		t.Skip("a measurement, not a check: -among 2000 takes it")
	}
	empty, full := oneHost(t), oneHost(t)
	begun := time.Now()
	full.createShares(suite.among)
	full.available(suite.among)
	t.Logf("FIGURE %d shares made and available within %s", suite.among, time.Since(begun).Round(time.Millisecond))
	clusters := [2]*cluster{empty, full}
	idle := atRest(clusters)
	turns := 8
	if suite.storage == "zfs" {
		turns = 2 // of some minutes each
	}
	var made, deleted [2]processorTime
	for range turns {
		for i, c := range clusters {
			m, d := c.costOfShares(idle[i])
			made[i], deleted[i] = made[i].plus(m.times(1/float64(turns))), deleted[i].plus(d.times(1/float64(turns)))
		}
	}
	t.Logf("FIGURE processor time of a new share, alone and among %d: %s", suite.among, made[1].beside(made[0]))
	t.Logf("FIGURE processor time of a deleted share, alone and among %d: %s", suite.among, deleted[1].beside(deleted[0]))
	full.endAgent("agent2")
}

// endAgent prints how long an agent takes to unmount its shares after SIGTERM.
func (c *cluster) endAgent(name string) {
	begun := time.Now()
	if err := c.Terminate(c.t.Context(), name); err != nil {
		c.t.Fatal(err)
	}
	c.t.Logf("FIGURE the agent ends within %s", time.Since(begun).Round(100*time.Millisecond))
	if _, left, some := strings.Cut(c.LogTail(name, 5), agent.ErrStillMounted.Error()); some {
		c.t.Logf("FIGURE left to the dead-man%.30s", left)
	}
}

// oneHost starts a cluster that puts all shares on one host. Its clocks are nearly those of production.
func oneHost(t *testing.T) *cluster {
	c := start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2, Pace: 4, Storage: suite.storage})
	c.must("host", "disable", "agent1", "--reason", "all shares go to agent2, which has the room")
	c.shareType("gold", "60s")
	c.raiseQuota(int64(2*suite.among + 1000))
	return c
}

// atRest returns what each cluster uses in a second when nothing happens.
func atRest(clusters [2]*cluster) (idle [2]processorTime) {
	<-time.After(10 * time.Second) // what was begun before comes to its end
	begun := time.Now()
	for i, c := range clusters {
		idle[i] = c.processorTime()
	}
	<-time.After(time.Minute) // what is done now and then is done each minute
	for i, c := range clusters {
		idle[i] = c.processorTime().minus(idle[i]).times(1 / time.Since(begun).Seconds())
	}
	return idle
}

// processorTime is that of the nodes themselves, and of the programs that they have run, such as zfs.
type processorTime struct{ nodes, tools time.Duration }

func (p processorTime) all() time.Duration { return p.nodes + p.tools }

func (p processorTime) minus(q processorTime) processorTime {
	return processorTime{p.nodes - q.nodes, p.tools - q.tools}
}

func (p processorTime) plus(q processorTime) processorTime { return p.minus(q.times(-1)) }

func (p processorTime) times(f float64) processorTime {
	return processorTime{time.Duration(f * float64(p.nodes)), time.Duration(f * float64(p.tools))}
}

func (p processorTime) beside(alone processorTime) string {
	pair := func(a, b time.Duration) string {
		return fmt.Sprintf("%.1f and %.1f ms", 1000*a.Seconds(), 1000*b.Seconds())
	}
	return fmt.Sprintf("%s: %.2f times as much (tarn %s, its tools %s)",
		pair(alone.all(), p.all()), float64(p.all())/float64(alone.all()), pair(alone.nodes, p.nodes), pair(alone.tools, p.tools))
}

// costOfShares makes two hundred shares and deletes them, and gives the processor time of one
// for each, beyond what the cluster uses when nothing happens.
func (c *cluster) costOfShares(idle processorTime) (made, deleted processorTime) {
	c.t.Helper()
	shares := make([]*tarnv1.Share, 200)
	cost := func(work func()) processorTime {
		start, begun := c.processorTime(), time.Now()
		work()
		return c.processorTime().minus(start).minus(idle.times(time.Since(begun).Seconds())).times(1 / float64(len(shares)))
	}
	made = cost(func() {
		for i := range shares {
			var err error
			shares[i], err = c.api.Shares.CreateShare(c.t.Context(), &tarnv1.CreateShareRequest{Name: fmt.Sprintf("one-%d", i), SizeGib: 1, ShareType: "gold"})
			if err != nil {
				c.t.Fatal(err)
			}
		}
		c.each(shares, "available", func(s *tarnv1.Share, err error) bool { return s.GetStatus() == tarnv1.Status_STATUS_AVAILABLE })
	})
	deleted = cost(func() {
		for _, s := range shares {
			if _, err := c.api.Shares.DeleteShare(c.t.Context(), &tarnv1.DeleteShareRequest{Id: s.GetId()}); err != nil {
				c.t.Fatal(err)
			}
		}
		c.each(shares, "gone", func(_ *tarnv1.Share, err error) bool { return connect.CodeOf(err) == connect.CodeNotFound })
	})
	return made, deleted
}

// each waits for one share after the other. It asks for their own records, which cost the
// same among any number of others.
func (c *cluster) each(shares []*tarnv1.Share, what string, is func(*tarnv1.Share, error) bool) {
	c.t.Helper()
	for _, s := range shares {
		c.eventually(10*time.Minute, s.GetName()+" is "+what, func(ctx context.Context) error {
			now, err := c.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: s.GetId()})
			if is(now, err) {
				return nil
			}
			return cmp.Or(err, fmt.Errorf("it is %s", now.GetStatus()))
		})
	}
}

// available waits for so many shares, which are more than one list has.
func (c *cluster) available(shares int) {
	c.t.Helper()
	c.eventually(10*time.Minute, "shares are available", func(ctx context.Context) error {
		s, err := c.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
		if err == nil && int(s.GetSharesAvailable()) != shares {
			err = fmt.Errorf("%d of %d are", s.GetSharesAvailable(), shares)
		}
		return err
	})
}

// processorTime is that of all nodes since they began, in steps of 10 ms.
func (c *cluster) processorTime() (sum processorTime) {
	c.t.Helper()
	for _, n := range c.Nodes() {
		_, pid := c.State(n.Name)
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			c.t.Fatal(err)
		}
		// The command in parentheses may hold anything; fields are counted after it.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for i, part := range []*time.Duration{&sum.nodes, &sum.nodes, &sum.tools, &sum.tools} { // user and system, of the process and of its children
			ticks, err := strconv.Atoi(fields[11+i])
			if err != nil {
				c.t.Fatal(err)
			}
			*part += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}
