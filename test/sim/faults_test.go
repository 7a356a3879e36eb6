package sim

import (
	"context"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"tarn/agent"
	tarnv1 "tarn/proto/tarn/v1"
)

func (w *world) off(names []string) error {
	for _, name := range names {
		w.powerOff(w.machine(name))
	}
	return nil
}

func (w *world) offLeader([]string) error {
	list, err := ask(w, w.api.Operator.ListRaftServers, &tarnv1.ListRaftServersRequest{})
	for _, m := range w.nodes {
		if slices.ContainsFunc(list.GetServers(), func(s *tarnv1.RaftServer) bool { return s.GetLeader() && s.GetAddress() == m.address(nodePort) }) {
			w.powerOff(m)
		}
	}
	return err
}

// boot starts the named machines, or all, and their daemons that are stopped.
func (w *world) boot(names []string) error {
	for _, m := range w.machines {
		if len(names) == 0 || slices.Contains(names, m.name) {
			w.powerOn(m)
		}
	}
	return nil
}

func (w *world) crash(args []string) error {
	if m := w.machine(args[0]); m.host.process != nil {
		synctest.Wait()
		w.killAgent(m)
		m.host.due = time.Now().Add(restartPause)
	}
	return nil
}

func (w *world) restart(args []string) error { return w.signal(args[0], agent.ErrRestart) }

func (w *world) stop(args []string) error {
	w.oracle.service.forget(w.machine(args[0]))
	return w.signal(args[0], context.Canceled)
}

// shutDown stops a host's agent, and then switches the machine off.
func (w *world) shutDown(args []string) error {
	m := w.machine(args[0])
	w.oracle.noteShutdown(m)
	err := w.stop(args)
	w.within(2*time.Minute, func() bool { return m.host.process == nil })
	w.powerOff(m)
	return err
}

func (w *world) signal(name string, cause error) error {
	if p := w.machine(name).host.process; p != nil {
		p.cancel(cause)
	}
	return nil
}

func (w *world) cut(args []string) error {
	return w.changeRoutes(args, func(r route) { w.net.dropped[r], w.net.dropped[r.back()] = true, true })
}

func (w *world) isolate(args []string) error {
	return w.cut(append([]string{args[0]}, namesOf(w.machines)...))
}

// lag cuts a host off from the other hosts that run no node, and slows its streams otherwise.
func (w *world) lag(args []string) error {
	if w.cluster.Shape != threeNodes {
		return w.tear(args)
	}
	return w.cut(append([]string{args[0]}, namesOf(w.hosts)...))
}

func (w *world) drop(args []string) error {
	return w.changeRoutes(args, func(r route) { w.net.dropped[r] = true })
}

func (w *world) block(args []string) error {
	return w.changeRoutes(args, func(r route) { w.net.blocked[r] = true })
}

// changeRoutes applies change to the routes from the first machine to the others.
func (w *world) changeRoutes(names []string, change func(route)) error {
	for _, name := range names[1:] {
		if r := (route{w.machine(names[0]).ip, w.machine(name).ip}); r.from != r.to {
			w.net.change(func() { change(r) })
		}
	}
	return nil
}

func (w *world) mendLinks([]string) error {
	w.net.change(func() {
		clear(w.net.dropped)
		clear(w.net.blocked)
	})
	return nil
}

func (w *world) losePool(args []string) error {
	h := w.machine(args[0]).host
	h.poolLost.Store(true)
	h.pool.Load().UnloadKeys()
	return nil
}

// freeze takes a host, and perhaps the only part of its data directory that is to take no writes.
func (w *world) freeze(args []string) error {
	h := w.machine(args[0]).host
	h.frozen, h.frozenPart = true, filepath.Join(args[1:]...)
	synctest.Wait()
	w.must(h.freeze())
	return nil
}

// mendDisks ends the troubles of all pools, and the work of the other tool, and lets all data directories take writes.
func (w *world) mendDisks([]string) error {
	synctest.Wait()
	w.slowMembers.Clear()
	for _, m := range w.hosts {
		m.host.frozen = false
		w.mendPools(m)
		w.stopTool(m)
		w.must(setWritable(m.host.disk, true))
	}
	return nil
}

// expire waits until the short certificate that a host has now has ended.
func (w *world) expire(args []string) error {
	if left := time.Until(w.machine(args[0]).host.certificateEnd()); left < 10*time.Minute {
		w.wait(left + time.Second)
	}
	return nil
}

// holidays switches all machines off for longer than any certificate lasts, and starts those again that were on.
func (w *world) holidays([]string) error {
	were := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !m.on() })
	for _, m := range were {
		w.powerOff(m)
	}
	w.tick()
	sleep(8 * 24 * time.Hour)
	w.tick()
	for _, m := range were {
		w.powerOn(m)
	}
	return nil
}

func (w *world) upgrade(args []string) error {
	m := w.machine(args[0])
	if m.node.old = false; m.on() {
		synctest.Wait()
		w.kill(&m.node.daemon)
		m.node.due = time.Now().Add(restartPause)
	}
	return nil
}

// await waits while the manual promises that a share which is not served will be.
func (w *world) await([]string) error {
	w.wait(2 * tick)
	w.within(3*time.Minute, func() bool { return !w.oracle.service.awaited() })
	return nil
}

func (w *world) pauseWrites(args []string) error {
	w.oracle.idle[args[0]] = true
	return nil
}

func (w *world) resumeWrites([]string) error {
	clear(w.oracle.idle)
	return nil
}
