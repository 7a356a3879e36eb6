package sim

import (
	"cmp"
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tarn/agent"
	"tarn/agent/conf"
	"tarn/agent/deadman"
	"tarn/agent/deadman/wire"
	inplace "tarn/agent/inplace"
	"tarn/internal/release"
	"tarn/zfs/memzfs"
)

const (
	poolName = "simpool"
	// diskName is the pool for local copies, which s1 may have.
	diskName = "disk"
)

// host is the part of a machine that keeps replicas: the agent, its dead-men and the pool.
type host struct {
	daemon
	id      string
	offsite bool
	release release.Number // that its agent reports; 0 for the current one
	// frozen is set while the directory frozenPart of the data directory takes no writes.
	frozen     bool
	frozenPart string

	// wasFull is set once its pool has been short of space, and touched is when another tool last rolled a replica back.
	wasFull  bool
	touched  time.Time
	toolRuns bool
	// stoppedCleanly is when its agent first ended after it was told to stop.
	stoppedCleanly time.Time
	// registeredAgain is when the log got another agent of it, or zero if the last one has ended like that, too.
	registeredAgain time.Time

	troubles
	pool    atomic.Pointer[memzfs.Host]
	records atomic.Pointer[string] // the data directory, for the dead-men

	mu      sync.Mutex
	deadmen []*process
}

func (w *world) startAgent(m *machine) {
	h, p, booted := m.host, w.newProcess(m), m.booted
	clock := func() time.Duration { return 20*time.Second + time.Since(booted) }
	h.records.Store(new(h.disk))
	var pools []conf.PoolConfig
	for _, name := range w.poolsOf(m) {
		pools = append(pools, conf.PoolConfig{Name: name, Path: filepath.Join(w.dir, "unused-"+name), ReplicationDomain: "all"})
	}
	var offsite conf.OffsiteConfig
	if h.offsite {
		offsite = conf.OffsiteConfig{Enabled: true, Hold: conf.Span(w.cluster.holdTime())}
	}
	engine := w.openEngine(h)
	a, err := agent.NewOn(agent.Config{
		Name: m.name, DataDir: h.disk, Listen: m.address(agentPort), Join: addressesOf(w.nodes), AvailabilityZone: "zone-" + m.name,
		Pools: pools, Offsite: offsite, Lease: conf.LeaseConfig{Duration: w.cluster.leaseTime()}, Logger: w.logger(p), Version: "sim",
		Release: h.release, Machine: m.bootID(), Clock: clock, Dial: p.dial, ListUsers: engine.Users, ProbeNFS: h.probeNFS,
		Socket: p.listen(agentPort), AdminSocket: p.listen(agentAdminPort), ViewSocket: p.listen(viewPort),
		ConnectDeadman: func() (wire.Process, net.Conn) { return w.startDeadman(m, p, clock) },
	}, engine)
	if w.refuses(err) || err != nil && h.frozen {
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
	if h.frozen {
		w.must(h.freeze())
	}
}

func (h *host) freeze() error {
	dir := filepath.Join(h.disk, h.frozenPart)
	return cmp.Or(setWritable(h.disk, true), os.MkdirAll(dir, 0o700), setWritable(dir, false))
}

func (w *world) startDeadman(m *machine, parent *process, clock func() time.Duration) (wire.Process, net.Conn) {
	p := w.newProcess(m)
	ours, theirs := parent.pipe(p.sockets)
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	if m.host.deadmen = append(m.host.deadmen, p); parent.ctx.Err() != nil {
		p.Kill()
	}
	w.start(p, func(ctx context.Context) error {
		return deadman.Loop(ctx, deadman.LoopConfig{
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
func (h *host) fence(_ context.Context, t wire.Target) error {
	if h.slow.Load() {
		sleep(slowFenceTime)
	}
	pool := h.pool.Load()
	if t.Replica == "" {
		pool.Fence(t.Dataset)
		return nil
	}
	_, claimed, err := inplace.Recorded(*h.records.Load(), t.Replica)
	for _, d := range pool.Images() {
		if claimed && d.Properties["tarn:replica"] == t.Replica && !strings.Contains(d.Name, "/tarn/") {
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

// handoverSocket implements deadman.HandoverSocket.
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

func (w *world) poolsOf(m *machine) []string {
	if w.cluster.Disk && m.name == "s1" {
		return []string{poolName, diskName}
	}
	return []string{poolName}
}
