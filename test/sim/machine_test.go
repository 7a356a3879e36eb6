package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"testing/synctest"
	"time"

	"tarn/agent"
	"tarn/controlplane"
	"tarn/raftfsm"
)

const (
	nodePort uint16 = 7400 + iota
	nodeAdminPort
	agentPort
	agentAdminPort
	viewPort
	deadmanPort
)

// restartPause is the time after which a daemon that has failed is started again, as by systemd.
const restartPause = 2 * time.Second

// machine runs a node, an agent, or both.
type machine struct {
	name string
	ip   netip.Addr
	node *node // may be nil
	host *host // may be nil

	boots  int
	booted time.Time // zero while it is off
	ended  time.Time // when it last went off
}

func (m *machine) on() bool                   { return !m.booted.IsZero() }
func (m *machine) address(port uint16) string { return netip.AddrPortFrom(m.ip, port).String() }
func (m *machine) bootID() string             { return fmt.Sprint(m.name, " boot ", m.boots) }

// daemon is a service of a machine.
type daemon struct {
	disk    string    // the data directory
	process *process  // nil while it does not run
	due     time.Time // when it is started next; zero for never
	// killed is a process that has been killed, and still cleans up in the directory home. disk is a copy meanwhile.
	killed *process
	home   string
}

type node struct {
	daemon
	id    string
	old   bool // it offers the previous command version
	state *controlplane.Node
	// lastView is the state of this process at the oracle's last look, or nil.
	lastView *raftfsm.View
}

// process is one run of a daemon or of a dead-man.
type process struct {
	*sockets
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{}
	err    error // set before done is closed
}

func (w *world) newProcess(m *machine) *process {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &process{sockets: &sockets{net: w.net, ip: m.ip}, ctx: ctx, cancel: cancel, done: make(chan struct{})}
}

func (w *world) start(p *process, run func(context.Context) error) {
	w.running.Go(func() {
		defer close(p.done)
		defer p.close()
		p.err = run(p.ctx)
	})
}

func (p *process) hasEnded() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Kill implements wire.Process. An agent that is to restart ends soonest.
func (p *process) Kill() {
	p.close()
	p.cancel(agent.ErrRestart)
}

// Wait implements wire.Process.
func (p *process) Wait() error {
	<-p.done
	return p.err
}

// kill ends a daemon at once. Its goroutines get to clean up, but only on a disk that nothing reads again.
func (w *world) kill(d *daemon) {
	if d.due = (time.Time{}); d.process == nil {
		return
	}
	next := w.newDisk()
	w.must(copyDisk(d.disk, next))
	d.process.Kill()
	d.home, d.killed = d.disk, d.process
	d.disk, d.process = next, nil
}

// restoreDisk moves the copy of a killed daemon's disk back, once that process has ended. It reports whether the disk is in place.
func (w *world) restoreDisk(d *daemon) bool {
	if d.killed != nil && d.killed.hasEnded() {
		w.must(errors.Join(removeAll(d.home), os.Rename(d.disk, d.home)))
		d.disk, d.killed = d.home, nil
	}
	return d.killed == nil
}

func (w *world) powerOn(m *machine) {
	if !m.on() {
		m.boots, m.booted = m.boots+1, time.Now()
		w.net.change(func() { w.net.powered[m.ip] = true })
		if m.host != nil {
			m.host.importPool()
		}
	}
	if m.node != nil && m.node.process == nil {
		m.node.due = time.Now()
	}
	if m.host != nil && m.host.process == nil {
		m.host.due = time.Now()
	}
	w.supervise(m)
}

func (w *world) powerOff(m *machine) {
	if !m.on() {
		return
	}
	synctest.Wait()
	w.net.change(func() { w.net.powered[m.ip] = false })
	if m.booted, m.ended = (time.Time{}), time.Now(); m.node != nil {
		w.kill(&m.node.daemon)
	}
	if m.host != nil {
		w.killAgent(m)
		m.host.killDeadmen()
		m.host.pool.Load().UnloadKeys()
	}
}

// supervise starts the daemons of a machine that are due.
func (w *world) supervise(m *machine) {
	if m.node != nil && w.isDue(m, &m.node.daemon) {
		w.startNode(m)
	}
	if m.host != nil && w.isDue(m, &m.host.daemon) {
		w.startAgent(m)
	}
}

func (w *world) isDue(m *machine, d *daemon) bool {
	if p := d.process; p != nil && p.hasEnded() {
		d.process = nil
		switch {
		case errors.Is(p.err, controlplane.ErrRestart), errors.Is(context.Cause(p.ctx), agent.ErrRestart):
			d.due = time.Now()
		case p.ctx.Err() != nil:
			m.host.stoppedCleanly = cmp.Or(m.host.stoppedCleanly, time.Now().Add(-tick))
			m.host.registeredAgain = time.Time{}
		case !w.refuses(p.err):
			w.broken(settles, "a daemon of %s has ended by itself: %v", m.name, p.err)
		}
	}
	return d.process == nil && !d.due.IsZero() && !time.Now().Before(d.due) && w.restoreDisk(d)
}

func (w *world) startNode(m *machine) {
	p, others := w.newProcess(m), slices.DeleteFunc(slices.Clone(w.nodes), func(o *machine) bool { return o == m })
	cfg := controlplane.Config{
		Name: m.name, DataDir: m.node.disk, Listen: m.address(nodePort), BootstrapExpect: len(w.nodes), Join: addressesOf(others),
		Logger: w.logger(p), Version: "sim", Machine: m.bootID(), Dial: p.dial, Socket: p.listen(nodePort), AdminSocket: p.listen(nodeAdminPort),
	}
	cfg.Lease.Duration, cfg.Lease.Wait = w.cluster.leaseTime(), w.cluster.leaseTime()+5*time.Second
	if m.node.old {
		cfg.CommandVersion = raftfsm.CommandVersion - 1
	}
	state, err := controlplane.New(cfg)
	if w.refuses(err) {
		p.close()
		m.node.due = time.Time{}
		return
	}
	w.must(err)
	m.node.process, m.node.state, m.node.lastView, m.node.due = p, state, nil, time.Time{}
	w.start(p, state.Run)
}

// sleep is time.Sleep, which takes only virtual time.
func sleep(d time.Duration) { time.Sleep(d) }
