package agent

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/agent/assignments"
	"tarn/agent/cadence"
	"tarn/agent/conf"
	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/replicate"
	"tarn/agent/stream"
	"tarn/agent/workers"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// slowTree has real workers for a chain of datasets, each inside the one before. It stands in for root, the lease and
// the NFS server.
type slowTree struct {
	replicate.Exporter
	datasethome.Places
	*memzfs.Host
	t        *testing.T
	replicas *workers.Supervisor
	order    *exportOrder
	all      []*tarnv1.Assignment
	// each is the time of a mount or unmount, and the mount of the replica broken fails.
	each   time.Duration
	broken string
	// patient makes a task wait for the other members, where it would be refused.
	patient bool
	// awaits is called when a replica waits for the mounts of the others. It may be nil.
	awaits func(replicaID string)

	mu     sync.Mutex
	events []string
}

func newSlowTree(t *testing.T, n int, each time.Duration, broken string, edits ...func(*slowTree)) *slowTree {
	set := workers.NewSet(conf.Layout{Base: "tarn"})
	s := &slowTree{t: t, Host: memzfs.New(1, "tank"), order: &exportOrder{replicas: set}, each: each, broken: broken}
	for i := range n {
		id, name := strconv.Itoa(i), "tank"+strings.Repeat("/d", i+1)
		props := replicate.RestingProperties(id, id, inventory.RolePrimary, 1)
		if err := s.Create(t.Context(), name, props, false); err != nil {
			t.Fatal(err)
		}
		s.all = append(s.all, &tarnv1.Assignment{
			ReplicaId: id, ShareId: id, GroupId: "0", Pool: "tank", Dataset: name, Path: "/" + name, Role: tarnv1.Role_ROLE_ACTIVE, Epoch: 1,
			MemberName: strings.TrimPrefix(strings.Repeat("/d", i), "/"),
			Exports:    &tarnv1.Exports{Member: i > 0, Fsid: id, Rules: []*tarnv1.ExportRule{{}}},
		})
	}
	for _, edit := range edits {
		edit(s)
	}
	s.replicas = workers.NewSupervisor(set, s, func() {}, func() {}, slog.New(slog.DiscardHandler))
	s.replicas.Begin(t.Context())
	s.replicas.Apply(assignments.Change{After: s.all})
	return s
}

func (s *slowTree) Make(as *tarnv1.Assignment) (workers.Driver, error) {
	log, board, seen := slog.New(slog.DiscardHandler), stream.NewBoard(), inventory.New(s.Host, "tank/tarn")
	rounds, _ := cadence.New(cadence.Config{Engine: s.Host, Inventory: seen, Board: board, Logger: log})
	w, err := replicate.NewWorker(replicate.Config{
		Team:      s.order.teamOf(as),
		ReplicaID: as.GetReplicaId(), ShareID: as.GetShareId(), Pool: "tank", Base: "tarn", Place: as.GetDataset(), Places: s, Exports: s, Lease: s,
		Engine: snapshotSpy{s.Host, s}, Source: &stream.Client{}, Feed: &stream.Feed{}, Board: board, Cadence: rounds, Inventory: seen, Logger: log,
		Lacks: replicate.Lacks{MountProperties: true},
		Publish: func(r *tarnv1.ReplicaReport) {
			if r.GetError() != nil && s.broken == "" {
				s.t.Errorf("replica %s reports %v", r.GetReplicaId(), r.GetError())
			}
		},
	})
	return workers.Plain(w), err
}

func (s *slowTree) Refused(_ *tarnv1.Assignment, err error) { s.t.Error(err) }
func (s *slowTree) Failed()                                 { s.t.Error("a worker has ended") }
func (*slowTree) Left(*tarnv1.Assignment)                   {}

func (s *slowTree) note(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, event)
}

func (s *slowTree) expect(t *testing.T, after time.Duration, want string) {
	t.Helper()
	<-time.After(after)
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.events, ", "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	s.events = nil
}

func (*slowTree) Held(string, string, uint64) bool           { return true }
func (*slowTree) Changed() <-chan struct{}                   { return nil }
func (*slowTree) Claim(context.Context, inplace.Place) error { return nil }
func (*slowTree) Release(context.Context, string) error      { return nil }
func (*slowTree) Suspend(context.Context, string) error      { return nil }

func (s *slowTree) Apply(ctx context.Context, _ string, want *tarnv1.Exports, _ bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	s.order.awaitMembers(ctx, want.GetFsid(), func() bool { return true })
	s.note("export " + want.GetFsid())
	s.order.exported.Store(want.GetFsid(), true)
	return nil, nil, nil
}

func (s *slowTree) Do(ctx context.Context, op inplace.Op, p inplace.Place) error {
	if op == inplace.AwaitMounts && s.awaits != nil {
		s.awaits(p.Replica)
	}
	i, _ := strconv.Atoi(p.Replica)
	for _, other := range map[inplace.Op][]*tarnv1.Assignment{inplace.Mount: s.all[:i], inplace.Clear: s.all[i+1:], inplace.AwaitMounts: s.all}[op] {
		for s.isMounted(ctx, other) == (op == inplace.Clear) {
			if !s.patient || loop.Sleep(ctx, time.Millisecond) != nil {
				return inplace.Refusal("it waits")
			}
		}
	}
	switch {
	case op == inplace.AwaitMounts || op == inplace.Leave || loop.Sleep(ctx, s.each) != nil:
	case op == inplace.Clear:
		s.note("unmount " + p.Replica)
	case p.Replica == s.broken:
		return zfs.ErrPermission
	default:
		return s.Mount(ctx, s.all[i].GetDataset())
	}
	return nil
}

func (s *slowTree) isMounted(ctx context.Context, as *tarnv1.Assignment) bool {
	d, _ := s.Dataset(memzfs.WithoutHooks(ctx), as.GetDataset())
	return d.Mounted
}

type snapshotSpy struct {
	*memzfs.Host
	tree *slowTree
}

func (s snapshotSpy) Snapshot(ctx context.Context, names ...string) error {
	s.tree.note(fmt.Sprint(len(names), " snapshots"))
	return s.Host.Snapshot(ctx, names...)
}

func TestSlowTreeIsExportedFromTheInsideOut(t *testing.T) {
	for _, each := range []time.Duration{20 * time.Second, 100 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			newSlowTree(t, 4, each, "").expect(t, 5*each, "export 3, export 2, export 1, export 0")
		})
	}
}

func TestRevertedParentReportsBeforeItWaitsForItsMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newSlowTree(t, 2, time.Second, "1", func(s *slowTree) {
			s.all[0].Reverting = true
			first := sync.OnceFunc(func() { s.note(fmt.Sprint("waits, and is ready: ", s.order.replicas.Report("0").GetReady())) })
			s.awaits = func(string) { first() }
		}).expect(t, 20*time.Second, "waits, and is ready: true")
	})
}

func TestBrokenMemberDoesNotKeepTheTreeFromClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newSlowTree(t, 4, time.Second, "2").expect(t, 40*time.Second, "export 1, export 0")
	})
}

func TestTreeStopsBeforeItsOneSnapshotCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowTree(t, 4, 900*time.Millisecond, "")
		s.expect(t, time.Minute, "export 3, export 2, export 1, export 0")
		for _, as := range s.all {
			as = proto.CloneOf(as)
			as.Role, as.OpId = tarnv1.Role_ROLE_FENCED, "op"
			s.replicas.Apply(assignments.Change{After: []*tarnv1.Assignment{as}})
		}
		s.expect(t, 10*time.Second, "unmount 3, unmount 2, unmount 1, unmount 0, 4 snapshots")
		for _, as := range s.all {
			if r := s.replicas.Report(as.GetReplicaId()); r.GetDemoteAck() == nil {
				t.Errorf("no acknowledgement: %v", r)
			}
		}
	})
}
