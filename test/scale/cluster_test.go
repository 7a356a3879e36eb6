package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/BurntSushi/toml"
	"golang.org/x/sync/errgroup"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// cluster is a development cluster with the default times of production.
type cluster struct {
	*dev.Cluster
	b   *testing.B
	api *client.Client
}

// newCluster starts nothing.
func newCluster(b *testing.B, o dev.Options) cluster {
	c := cluster{b: b}
	var err error
	c.Cluster, err = dev.Create(filepath.Join(b.TempDir(), "c"), c.absolute(*binary), o)
	c.must(err)
	b.Cleanup(func() { c.must(errors.Join(c.TerminateAll(context.Background()), c.Remove())) })
	for _, n := range c.Nodes() {
		c.useDefaultTimes(n)
	}
	c.api, err = c.Client()
	c.must(err)
	b.Cleanup(c.api.Close)
	return c
}

func (c cluster) must(err error) {
	c.b.Helper()
	if err != nil {
		c.b.Fatal(err)
	}
}

// absolute returns the path of a program for the nodes, which run in another directory.
func (c cluster) absolute(program string) string {
	program, err := filepath.Abs(program)
	c.must(err)
	return program
}

func (c cluster) report(value float64, unit string) {
	fmt.Printf("  %s: %.3g\n", unit, value)
	c.b.ReportMetric(value, unit)
}

// useDefaultTimes replaces the short times of a development cluster in a node's configuration.
func (c cluster) useDefaultTimes(n dev.Node) {
	file, cfg := filepath.Join(c.Dir(), "config", n.Name+".toml"), map[string]any{}
	_, err := toml.DecodeFile(file, &cfg)
	c.must(err)
	lease := map[string]time.Duration{"duration": stretched(10), "renew": renewEvery(), "margin": leaseMargin()}
	if n.Kind == dev.Control {
		delete(cfg, "raft")
		if *maxShares > 0 && *earlier == "" {
			cfg["metrics"] = map[string]int{"max_shares": *maxShares}
		}
		lease["wait"], cfg["hosts"] = leaseWait(), map[string]time.Duration{"ttl": stretched(10), "report_interval": reportEvery()}
	}
	cfg["lease"] = lease
	delete(cfg["gossip"].(map[string]any), "profile")
	text, err := toml.Marshal(cfg)
	c.must(err)
	c.must(os.WriteFile(file, text, 0o600))
}

func (c cluster) liftQuotas() {
	_, err := c.api.Quotas.UpdateQuota(c.b.Context(), &tarnv1.QuotaLimits{
		ProjectId: "default", Limits: map[string]int64{"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1},
	})
	c.must(err)
}

// each calls do with the numbers below n, several at once.
func (c cluster) each(n int, do func(ctx context.Context, i int) error) {
	g, ctx := errgroup.WithContext(c.b.Context())
	g.SetLimit(callers)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return do(ctx, i) })
	}
	c.must(g.Wait())
}

// status repeats a call that fails, as one to a node that is still starting does.
func (c cluster) status() *tarnv1.ClusterStatus {
	for end := time.Now().Add(*patience); ; {
		s, err := c.api.Operator.GetStatus(c.b.Context(), &tarnv1.GetStatusRequest{})
		if err == nil || time.Now().After(end) || !pause(c.b.Context(), time.Second, nil) {
			c.must(err)
			return s
		}
		fmt.Println("  the status call failed:", err)
	}
}

func (c cluster) await(goal string, reached func(*tarnv1.ClusterStatus) bool) {
	for end := time.Now().Add(*patience); pause(c.b.Context(), 10*time.Second, nil); {
		if s := c.status(); reached(s) {
			return
		} else if time.Now().After(end) {
			c.b.Fatalf("not reached: %s; the status is %.2000v", goal, s)
		}
	}
}

// processorTime returns the time that a process and its ended children have used so far.
func (c cluster) processorTime(pid int) (sum time.Duration) {
	const tick, utime = 10 * time.Millisecond, 11 // proc_pid_stat(5), counted from the state
	for _, ticks := range c.numbers(pid, "stat", ") ", utime, 4) {
		sum += time.Duration(ticks) * tick
	}
	return sum
}

// numbers returns n fields of a process's file in /proc, which are counted from the text after.
func (c cluster) numbers(pid int, file, after string, first, n int) (all []float64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	c.must(err)
	_, rest, _ := strings.Cut(string(text), after)
	for _, field := range strings.Fields(rest)[first : first+n] {
		value, err := strconv.ParseFloat(field, 64)
		c.must(err)
		all = append(all, value)
	}
	return all
}
