package scale

import (
	"context"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// zones is the number of availability zones, and callers that of the requests that fill a fleet at once.
const (
	zones   = 3
	callers = 16
)

// fleet is three control-plane processes with the default times, and simulated hosts.
type fleet struct {
	cluster
	ca    *identity.CA
	trust *identity.Material
	nodes []dev.Node
	hosts []*host
	begun *timestamppb.Timestamp
	// writing is true while one share in twenty is written.
	writing atomic.Bool
	// filling is true while the shares are created. To save time, the hosts then follow in batches, and
	// renew their leases only for new shares.
	filling atomic.Bool

	mu     sync.Mutex
	owners map[string]*host // by share
	// lapses counts the renewals that came after their host would have stopped serving. reserve is the least time
	// that a renewal had left.
	lapses  int
	reserve time.Duration
}

func newFleet(b *testing.B) *fleet {
	debug.SetGCPercent(200) // the simulation shares the cores with the nodes
	f := &fleet{cluster: newCluster(b, dev.Options{}), owners: map[string]*host{}, begun: timestamppb.Now()}
	for _, n := range f.Nodes() {
		if n.Kind == dev.Control {
			f.must(f.Start(n.Name))
			f.nodes = append(f.nodes, n)
		}
	}
	var err error
	f.ca, err = identity.LoadCA(filepath.Join(f.Dir(), "pki", "ca"))
	f.must(err)
	f.trust, err = identity.LoadMaterial(filepath.Join(f.Dir(), "pki", "operator"))
	f.must(err)
	return f
}

func (f *fleet) addresses() (all []string) {
	for _, n := range f.nodes {
		all = append(all, n.Address())
	}
	return all
}

func (f *fleet) addHosts(n int) {
	var running sync.WaitGroup
	f.b.Cleanup(running.Wait)
	f.hosts = make([]*host, n)
	turns := time.Tick(25 * time.Millisecond) // faster handshakes saturate two cores
	f.each(n, func(ctx context.Context, i int) error {
		<-turns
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
	f.liftQuotas()
	f.filling.Store(true)
	defer f.filling.Store(false)
	kind, err := f.api.ShareTypes.CreateShareType(ctx, &tarnv1.CreateShareTypeRequest{Name: "twice", ExtraSpecs: map[string]string{
		"driver_handles_share_servers": "false", "replication_type": "readable", "tarn:replicas": "2", "tarn:auto_failover": "5m",
	}})
	f.must(err)
	f.each(n, func(ctx context.Context, i int) error {
		if i > 0 && i%5000 == 0 {
			fmt.Println(" ", i, "shares after", time.Since(f.begun.AsTime()).Round(time.Second))
		}
		ctx, cancel := context.WithTimeout(ctx, *patience)
		defer cancel()
		_, err := f.api.Shares.CreateShare(ctx, &tarnv1.CreateShareRequest{Name: fmt.Sprint("share", i), SizeGib: 1, ShareType: kind.GetId()})
		return err
	})
	f.await("all copies are in sync", func(s *tarnv1.ClusterStatus) bool { return int(s.GetReplicasInSync()) >= n })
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
	return f.processorTime(pid), f.numbers(pid, "status", "VmHWM:", 0, 1)[0] / 1024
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

// head returns the newest snapshot of a share. A written one gets another in each quarter of the default RPO.
func (f *fleet) head(share string) (guid uint64, at *timestamppb.Timestamp) {
	const interval, oneIn = 15 * time.Second, 20
	n := crc32.ChecksumIEEE([]byte(share))
	if !f.writing.Load() || n%oneIn != 0 {
		return 4711, f.begun
	}
	offset := time.Duration(n) * time.Millisecond % interval
	taken := time.Now().Add(offset).Truncate(interval).Add(-offset)
	return uint64(taken.Unix()), timestamppb.New(taken)
}
