package rights

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/assignments"
	"tarn/agent/conf"
	"tarn/agent/lease"
	"tarn/internal/durable"
	"tarn/metrics"
	tarnv1 "tarn/proto/tarn/v1"
)

// diskHost is the host "own" with a data directory. It stands in for its replicas, its leader and its log.
type diskHost struct {
	Replicas
	t   *testing.T
	l   *Holder
	cfg Settings

	all      []*tarnv1.Assignment
	reports  map[string]*tarnv1.ReplicaReport
	revision uint64
	resent   []string

	endsStanding uint64 // in each grant
	renewals     atomic.Int64
	warnings     atomic.Int64 // since the agent's start
}

// newDiskHost returns a host that owns the replica r, and has no right to it yet.
func newDiskHost(t *testing.T) *diskHost {
	h := &diskHost{t: t, revision: 1, all: []*tarnv1.Assignment{ownerOf("r")}}
	h.cfg = Settings{
		DataDir: t.TempDir(),
		Pools:   []conf.PoolConfig{{Name: "tank"}},
		Clock:   func() time.Duration { return time.Minute },
		Lease:   conf.Config{}.Defaults().Lease,
		Logger:  slog.New(slog.NewTextHandler(h, nil)),
	}
	h.start("first boot")
	return h
}

func ownerOf(id string) *tarnv1.Assignment {
	return &tarnv1.Assignment{ReplicaId: id, Pool: "tank", Role: tarnv1.Role_ROLE_ACTIVE, Epoch: 1}
}

// lastingRight returns a standing right that outlasts a boot.
func lastingRight(id, group string) lease.Right {
	return lease.Right{ReplicaID: id, Epoch: 1, Standing: true, Terms: lease.Terms{Owner: group, Version: "1", AfterBoot: true}}
}

func (h *diskHost) Assignment(id string) *tarnv1.Assignment { return assignments.ByReplica(h.all)[id] }
func (h *diskHost) Assignments() []*tarnv1.Assignment       { return h.all }
func (h *diskHost) Report(id string) *tarnv1.ReplicaReport  { return h.reports[id] }
func (h *diskHost) Revision() uint64                        { return h.revision }

func (h *diskHost) RenewLease(_ context.Context, req *tarnv1.RenewLeaseRequest) (*tarnv1.RenewLeaseResponse, error) {
	h.renewals.Add(1)
	resp := &tarnv1.RenewLeaseResponse{Nonce: req.GetNonce(), Duration: durationpb.New(time.Hour)}
	for _, s := range req.GetShares() {
		resp.Granted = append(resp.Granted, &tarnv1.LeaseShare{ReplicaId: s.GetReplicaId(), Epoch: s.GetEpoch(), EndsStanding: h.endsStanding})
	}
	return resp, nil
}

func (h *diskHost) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "level=WARN") {
		h.warnings.Add(1)
	}
	return len(line), nil
}

func (h *diskHost) open(boot string) (*Holder, error) {
	h.cfg.Machine = boot
	return Open(Config{
		Host: h.cfg, HostID: "own", SessionID: "s", Renewer: h, Replicas: h, Former: h.all,
		Registered: func() bool { return true },
		Resend:     func(id string) { h.resent = append(h.resent, id) },
		Counters:   metrics.NewAgent(prometheus.NewRegistry()),
	})
}

// start replaces the agent by a new one.
func (h *diskHost) start(boot string) {
	h.t.Helper()
	var err error
	h.l, err = h.open(boot)
	h.must(err)
	h.warnings.Store(0)
}

func (h *diskHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// hold gives the agent a right, and saves it.
func (h *diskHost) hold(right lease.Right) {
	h.t.Helper()
	h.l.keeper.Resume(right)
	h.must(h.l.Save(true))
}

func (h *diskHost) path(dir, name string) string { return filepath.Join(h.cfg.DataDir, dir, name) }

func (h *diskHost) hasFile(dir, name string) bool {
	info, err := os.Stat(h.path(dir, name))
	return err == nil && !info.IsDir()
}

// obstruct puts something in the place of a file that can be neither replaced nor removed.
func (h *diskHost) obstruct(dir, name string) {
	h.t.Helper()
	path := h.path(dir, name)
	h.must(errors.Join(os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700)))
}

func (h *diskHost) rightOnDisk(id string) lease.Right {
	h.t.Helper()
	var saved savedRight
	h.must(durable.LoadJSON(h.path(rightsDir, id), "", &saved))
	return saved.Right
}

// runInBubble starts a loop that ends with the test, and waits until it is idle.
func runInBubble(t *testing.T, run func(context.Context) error) {
	go func() {
		if err := run(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	synctest.Wait()
}

// pass moves the clock of a bubble, and waits until its loops are idle.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
