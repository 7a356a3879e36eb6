package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/test/chaos/fabric"
)

// mirrorFault is a kind of fault of a writable share. It hits the host x, and maybe y.
type mirrorFault struct {
	name string
	// noticed is about how long the fault takes to have its full effect.
	noticed time.Duration
	// cut selects the packets between agents that are lost.
	cut func(x, y, from, to string) bool
	// begin causes any other fault.
	begin func(m *mirrored, x string) (undo, error)
}

func cutHost(x, _, from, to string) bool { return from == x || to == x }

var mirrorFaults = []mirrorFault{
	{name: "alone", noticed: 4 * time.Second, cut: cutHost},
	{name: "pair", noticed: 5 * time.Second, cut: func(x, y, from, to string) bool { return from == x && to == y || from == y && to == x }},
	{name: "pair-one-way", noticed: 4 * time.Second, cut: func(x, y, from, to string) bool { return from == x && to == y }},
	{name: "hears-nothing", noticed: 4 * time.Second, cut: func(x, _, _, to string) bool { return to == x }},
	{name: "all-apart", noticed: 4 * time.Second, cut: func(_, _, _, _ string) bool { return true }},
	{name: "kill-brick", noticed: time.Second, begin: signalProgram("glusterfsd", syscall.SIGKILL)},
	{name: "kill-nfs-servers", noticed: time.Second, begin: signalProgram("ganesha.nfsd", syscall.SIGKILL)},
	{name: "kill-agent", noticed: time.Second, begin: (*mirrored).killAgent},
	{name: "stop-brick", noticed: 7 * time.Second, begin: signalProgram("glusterfsd", syscall.SIGSTOP)},
	{name: "full-brick", noticed: 3 * time.Second, begin: (*mirrored).fillBrick},
	{name: "host-dies", noticed: 4 * time.Second, begin: (*mirrored).powerOff},
}

// strike is one fault. Hosts are numbered when it begins: 0 has the service address.
type strike struct {
	mirrorFault
	x, y int
	// noControl makes a partition also cut x from the control plane.
	noControl   bool
	lasts, rest time.Duration
}

// drawStrikes returns one fault of each kind. Every second partition includes the control plane.
func drawStrikes(chance *rand.Rand) (all []strike) {
	noControl := chance.IntN(2) == 0
	for _, i := range chance.Perm(len(mirrorFaults)) {
		f, hosts := mirrorFaults[i], chance.Perm(3)
		if f.cut != nil {
			noControl = !noControl
		}
		all = append(all, strike{f, hosts[0], hosts[1], noControl && f.cut != nil, f.noticed + between(chance, 0, time.Second), between(chance, 0, 2*time.Second)})
	}
	return all
}

// strike causes a fault, calls during, and ends the fault. during gets the hosts that need not serve.
func (m *mirrored) strike(s strike, during func(spared []string)) {
	m.t.Helper()
	hosts := m.hosts()
	x, y := hosts[s.x], hosts[s.y]
	event, spared, back := s.name+" "+x, []string{x}, undo(nil)
	if s.x == 0 {
		event += " (with the address)"
	}
	if s.cut != nil {
		back, spared = m.partition(s, hosts)
		event += fmt.Sprintf(", other %s, control plane lost: %t", y, s.noControl)
	} else {
		m.await(event, func(context.Context) (err error) { back, err = s.begin(m, x); return err })
	}
	wait(m.t.Context(), s.lasts)
	during(spared)
	m.tell(event)
	m.must(back())
	wait(m.t.Context(), s.rest)
}

// partition cuts the network. It returns the hosts that reach no other one, and the service address if
// that may stay away.
func (m *mirrored) partition(s strike, hosts []string) (back undo, spared []string) {
	x, y := hosts[s.x], hosts[s.y]
	heal := m.addCut(func(from, to string) fabric.Link {
		control := s.noControl && (from == x && isControl(to) || to == x && isControl(from))
		return fabric.Link{Cut: control || isAgent(from) && isAgent(to) && s.cut(x, y, from, to)}
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, host := range hosts {
		if !slices.ContainsFunc(hosts, func(o string) bool { return o != host && !s.cut(x, y, host, o) && !s.cut(x, y, o, host) }) {
			m.cutOff[host], spared = time.Now(), append(spared, host)
		}
	}
	if len(spared) == 0 { // of two hosts that have lost only each other, one is outdated and waits
		spared = []string{x, y}
	}
	if len(spared) == len(hosts) {
		spared = append(spared, atAddress)
	}
	return func() error {
		m.mu.Lock()
		clear(m.cutOff)
		m.mu.Unlock()
		return heal()
	}, spared
}

// awaitDrop waits until no host that is cut off answers for the service address.
func (m *mirrored) awaitDrop() {
	m.t.Helper()
	m.await("a host that is cut off drops the address", func(ctx context.Context) error {
		answered := m.answers(ctx, time.Second/2)
		m.mu.Lock()
		defer m.mu.Unlock()
		if holder := m.net.Holder(m.address); answered && !m.cutOff[holder].IsZero() {
			return fmt.Errorf("%s answers", holder)
		}
		return nil
	})
}

// signalProgram returns a fault that signals a host's processes of one program of the engine.
func signalProgram(program string, sig syscall.Signal) func(*mirrored, string) (undo, error) {
	return func(m *mirrored, host string) (undo, error) {
		var hit []int
		for pid, p := range processes() {
			if strings.HasPrefix(p.command, program+" ") && strings.Contains(p.command, m.dataDir(host)+"/") && syscall.Kill(pid, sig) == nil {
				hit = append(hit, pid)
			}
		}
		if len(hit) == 0 {
			return nil, errNobody
		}
		return func() error { return goOn(hit) }, nil
	}
}

func (m *mirrored) killAgent(host string) (undo, error) {
	return func() error { return m.Start(host) }, m.Kill(m.t.Context(), host)
}

// powerOff silences a host, also towards clients, and kills its agent with the engine's processes.
func (m *mirrored) powerOff(host string) (undo, error) {
	heal := m.addCut(func(from, to string) fabric.Link { return fabric.Link{Cut: from == host || to == host} })
	start, err := m.killAgent(host)
	return func() error { return errors.Join(heal(), start()) }, err
}

// fillBrick shrinks a host's pool to little more than its files, and fills the rest.
func (m *mirrored) fillBrick(host string) (undo, error) {
	all := m.replicas()
	pool := m.poolDir(host, all[slices.IndexFunc(all, func(r *tarnv1.Replica) bool { return hostOf(r) == host })].GetPool())
	resize := func(size uint64) error {
		return unix.Mount("tmpfs", pool, "tmpfs", unix.MS_REMOUNT, fmt.Sprintf("mode=0700,size=%d", size))
	}
	var space unix.Statfs_t
	if err := errors.Join(unix.Statfs(pool, &space), resize((space.Blocks-space.Bfree)*uint64(space.Bsize)+4<<20)); err != nil {
		return nil, err
	}
	free, err := fill(pool)
	return func() error { return errors.Join(free(), resize(emptyPool)) }, err
}
