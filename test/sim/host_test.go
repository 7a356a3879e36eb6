package sim

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tarn/agent"
	"tarn/agent/conf"
	"tarn/agent/lease"
	"tarn/agent/place"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

const poolName = "simpool"

// host is the part of a machine that keeps replicas: the agent, its dead-men and the pool.
type host struct {
	daemon
	id      string
	offsite bool
	frozen  bool // the data directory takes no writes

	pool     atomic.Pointer[memzfs.Host]
	poolLost atomic.Bool
	records  atomic.Pointer[string] // the data directory, for the dead-men

	mu      sync.Mutex
	deadmen []*process
}

func (w *world) startAgent(m *machine) {
	h, p, booted := m.host, w.newProcess(m), m.booted
	clock := func() time.Duration { return 20*time.Second + time.Since(booted) }
	h.records.Store(new(h.disk))
	a, err := agent.New(agent.Config{
		Name: m.name, DataDir: h.disk, Listen: m.address(agentPort), Join: addressesOf(w.nodes), AvailabilityZone: "zone-" + m.name,
		Pools:   []conf.PoolConfig{{Name: poolName, Path: filepath.Join(w.dir, "unused"), ReplicationDomain: "all"}},
		Offsite: conf.OffsiteConfig{Enabled: h.offsite}, Logger: w.logger(p), Version: "sim",
		Machine: m.bootID(), Clock: clock, Dial: p.dial, Engine: w.openEngine(h),
		Socket: p.listen(agentPort), AdminSocket: p.listen(agentAdminPort), ViewSocket: p.listen(viewPort),
		ConnectDeadman: func() (lease.Process, net.Conn) { return w.startDeadman(m, p, clock) },
	})
	if err != nil && h.frozen {
		p.close()
		h.due = time.Now().Add(restartPause)
		return
	}
	w.must(err)
	h.process, h.due = p, time.Time{}
	w.start(p, a.Run)
}

// killAgent leaves the mounts and the dead-man as they are. All goroutines must be blocked.
func (w *world) killAgent(m *machine) {
	h := m.host
	h.pool.Store(h.pool.Load().Detach())
	w.kill(&h.daemon)
	h.records.Store(new(h.disk))
	w.must(setWritable(h.disk, !h.frozen))
}

func (w *world) startDeadman(m *machine, parent *process, clock func() time.Duration) (lease.Process, net.Conn) {
	p := w.newProcess(m)
	ours, theirs := parent.pipe(p.sockets)
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	if m.host.deadmen = append(m.host.deadmen, p); parent.ctx.Err() != nil {
		p.Kill()
	}
	w.start(p, func(ctx context.Context) error {
		return lease.RunDeadman(ctx, lease.RunConfig{
			In: theirs, Out: theirs, Socket: handoverSocket{p, m.address(deadmanPort)}, Fence: m.host.fence,
			Clock: clock, Logger: w.logger(p).With("deadman", m.name),
		})
	})
	return p, ours
}

func (h *host) killDeadmen() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.deadmen {
		p.Kill()
	}
	h.deadmen = nil
}

// fence stands for the dead-man's commands. Like them, it fences a dataset in place only if root's record has it, and finds it
// by its marks, since it may have been renamed.
func (h *host) fence(_ context.Context, t lease.Target) error {
	pool := h.pool.Load()
	if t.Replica == "" {
		pool.Fence(t.Dataset)
		return nil
	}
	_, claimed, err := place.Recorded(*h.records.Load(), t.Replica)
	for _, d := range pool.PeekTree(poolName) {
		if claimed && d.Local("tarn:replica") == t.Replica && !strings.HasPrefix(d.Name, poolName+"/tarn/") {
			pool.Fence(d.Name)
		}
	}
	return err
}

// importPool mounts the datasets that ZFS mounts by itself.
func (h *host) importPool() {
	if !h.poolLost.Load() {
		h.pool.Load().MountAll()
	}
}

// handoverSocket implements lease.HandoverSocket.
type handoverSocket struct {
	deadman *process
	address string
}

func (s handoverSocket) Dial(ctx context.Context) (net.Conn, error) {
	return s.deadman.dial(ctx, "tcp", s.address)
}

func (s handoverSocket) Listen(context.Context) (net.Listener, error) {
	return s.deadman.listen(deadmanPort), nil
}

// engine is the pool of a host as its agent sees it: commands take time, and the pool may be gone.
type engine struct {
	*memzfs.Host
	lost        *atomic.Bool
	firstCopy   time.Duration
	slowMembers *sync.Map
}

func (w *world) openEngine(h *host) engine {
	pool := h.pool.Load()
	pool.SetHooks(func(call int, op, object string) error {
		sleep(time.Duration(rand.NewPCG(w.seed, uint64(call)).Uint64()%20) * time.Millisecond)
		if h.poolLost.Load() && object != "" {
			return &zfs.Error{Op: op, Object: object, Class: zfs.ErrPoolUnavailable}
		}
		return nil
	}, func(_ int, op, _ string) error {
		if op == "mount" || op == "set" || op == "inherit" {
			w.mayHaveNewWriter()
		}
		return nil
	})
	return engine{pool, &h.poolLost, w.cluster.FirstCopy, &w.slowMembers}
}

func (e engine) Pools(ctx context.Context) ([]zfs.PoolStatus, error) {
	if e.lost.Load() {
		return nil, nil
	}
	return e.Host.Pools(ctx)
}

func (e engine) Receive(ctx context.Context, req zfs.ReceiveRequest, r io.Reader) error {
	dataset, _, _ := strings.Cut(req.Target, "@")
	delay := time.Duration(0)
	if _, _, exists := e.Peek(dataset); !exists {
		delay = e.firstCopy
	} else if until, slow := e.slowMembers.Load(dataset); slow {
		delay = time.Until(until.(time.Time))
	}
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return e.Host.Receive(ctx, req, r)
}
