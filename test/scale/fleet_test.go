package scale

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/BurntSushi/toml"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/client"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// zones is the number of availability zones, and callers that of the requests that fill a fleet at once.
const (
	zones   = 4
	callers = 16
)

// fleet is three control-plane processes with the default times, and simulated hosts.
type fleet struct {
	*dev.Cluster
	b     *testing.B
	api   *client.Client
	ca    *identity.CA
	trust *identity.Material
	nodes []dev.Node
	hosts []*host
	begun *timestamppb.Timestamp

	mu     sync.Mutex
	owners map[string]*host // by share
	// lapses counts the renewals that came after their host would have stopped serving. reserve is the least time
	// that a renewal had left.
	lapses  int
	reserve time.Duration
}

func (f *fleet) must(err error) {
	f.b.Helper()
	if err != nil {
		f.b.Fatal(err)
	}
}

func newFleet(b *testing.B) *fleet {
	f := &fleet{b: b, owners: map[string]*host{}, begun: timestamppb.Now()}
	var err error
	f.Cluster, err = dev.Create(filepath.Join(b.TempDir(), "cluster"), *binary, dev.Options{})
	f.must(err)
	b.Cleanup(func() { f.must(f.TerminateAll(context.Background())) })
	for _, n := range f.Nodes() {
		if n.Kind == dev.Control {
			f.useDefaultTimes(n)
			f.must(f.Start(n.Name))
			f.nodes = append(f.nodes, n)
		}
	}
	f.ca, err = identity.LoadCA(filepath.Join(f.Dir(), "pki", "ca"))
	f.must(err)
	f.trust, err = identity.LoadMaterial(filepath.Join(f.Dir(), "pki", "operator"))
	f.must(err)
	f.api, err = f.Client()
	f.must(err)
	b.Cleanup(f.api.Close)
	return f
}

// useDefaultTimes replaces the short times of a development cluster in a node's configuration.
func (f *fleet) useDefaultTimes(n dev.Node) {
	file, cfg := filepath.Join(f.Dir(), "config", n.Name+".toml"), map[string]any{}
	_, err := toml.DecodeFile(file, &cfg)
	f.must(err)
	delete(cfg, "raft")
	cfg["lease"] = map[string]time.Duration{"duration": stretched(10), "wait": leaseWait(), "renew": renewEvery(), "margin": leaseMargin()}
	cfg["hosts"] = map[string]time.Duration{"ttl": stretched(10), "report_interval": reportEvery()}
	text, err := toml.Marshal(cfg)
	f.must(err)
	f.must(os.WriteFile(file, text, 0o600))
}

func (f *fleet) addresses() (all []string) {
	for _, n := range f.nodes {
		all = append(all, n.Address())
	}
	return all
}

// each calls do with the numbers below n, several at once.
func (f *fleet) each(n int, do func(ctx context.Context, i int) error) {
	g, ctx := errgroup.WithContext(f.b.Context())
	g.SetLimit(callers)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return do(ctx, i) })
	}
	f.must(g.Wait())
}

func (f *fleet) addHosts(n int) {
	var running sync.WaitGroup
	f.b.Cleanup(running.Wait)
	f.hosts = make([]*host, n)
	f.each(n, func(ctx context.Context, i int) error {
		h, err := f.newHost(ctx, i)
		if err == nil {
			ctx, h.stop = context.WithCancel(f.b.Context())
			f.hosts[i] = h
			running.Go(func() { h.Run(ctx) })
		}
		return err
	})
	f.await("all hosts are up", func(s *tarnv1.ClusterStatus) bool { return int(s.GetHostsUp()) == n })
}

// addShares creates n shares, for each of which the cluster adds a copy in another zone.
func (f *fleet) addShares(n int) {
	ctx := f.b.Context()
	_, err := f.api.Quotas.UpdateQuota(ctx, &tarnv1.QuotaLimits{
		ProjectId: "default", Limits: map[string]int64{"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1},
	})
	f.must(err)
	kind, err := f.api.ShareTypes.CreateShareType(ctx, &tarnv1.CreateShareTypeRequest{Name: "twice", ExtraSpecs: map[string]string{
		"driver_handles_share_servers": "false", "replication_type": "readable", "tarn:replicas": "2", "tarn:auto_failover": "5m",
	}})
	f.must(err)
	f.each(n, func(ctx context.Context, i int) error {
		_, err := f.api.Shares.CreateShare(ctx, &tarnv1.CreateShareRequest{Name: fmt.Sprint("share", i), SizeGib: 1, ShareType: kind.GetId()})
		return err
	})
	f.await("all copies are in sync", func(s *tarnv1.ClusterStatus) bool { return int(s.GetReplicasInSync()) >= n })
}

func (f *fleet) status() *tarnv1.ClusterStatus {
	s, err := f.api.Operator.GetStatus(f.b.Context(), &tarnv1.GetStatusRequest{})
	f.must(err)
	return s
}

func (f *fleet) await(goal string, reached func(*tarnv1.ClusterStatus) bool) {
	for end := time.Now().Add(*patience); pause(f.b.Context(), 3*time.Second, nil); {
		if s := f.status(); reached(s) {
			return
		} else if time.Now().After(end) {
			f.b.Fatalf("not reached: %s; the status is %.2000v", goal, s)
		}
	}
}

// leader returns the node that leads, and one that follows.
func (f *fleet) leader() (leader, follower dev.Node) {
	address := f.status().GetLeaderAddress()
	for _, n := range f.nodes {
		if n.Address() == address {
			leader = n
		} else {
			follower = n
		}
	}
	return leader, follower
}

// usage returns the processor time of a node so far, and the peak of its resident memory in MiB.
func (f *fleet) usage(n dev.Node) (time.Duration, float64) {
	_, pid := f.State(n.Name)
	read := func(file, after string, field int) float64 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
		f.must(err)
		_, rest, _ := strings.Cut(string(text), after)
		value, err := strconv.ParseFloat(strings.Fields(rest)[field], 64)
		f.must(err)
		return value
	}
	const tick, utime, stime = 10 * time.Millisecond, 11, 12 // proc_pid_stat(5), counted from the state
	return time.Duration(read("stat", ") ", utime)+read("stat", ") ", stime)) * tick, read("status", "VmHWM:", 0) / 1024
}

func (f *fleet) serves(share string, h *host) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.owners[share] = h
}

// servedBy counts the shares whose last lease went to one of the hosts.
func (f *fleet) servedBy(hosts map[*host]bool) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range f.owners {
		if hosts[h] {
			n++
		}
	}
	return n
}

func (f *fleet) renewed(left time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reserve = min(f.reserve, left); left < 0 {
		f.lapses++
	}
}

// watchLeases returns the lapses and the reserve of the renewals while do runs.
func (f *fleet) watchLeases(do func()) (lapses int, reserve time.Duration) {
	f.mu.Lock()
	f.lapses, f.reserve = 0, leaseWait()
	f.mu.Unlock()
	do()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lapses, f.reserve
}
