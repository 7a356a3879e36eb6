package sim

import (
	"context"
	"slices"
	"testing/synctest"
	"time"

	"tarn/agent"
)

func (w *world) off(names []string) error {
	for _, name := range names {
		w.powerOff(w.machine(name))
	}
	return nil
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

func (w *world) signal(name string, cause error) error {
	if p := w.machine(name).host.process; p != nil {
		p.cancel(cause)
	}
	return nil
}

func (w *world) cut(args []string) error {
	return w.changeRoutes(args, func(r route) { w.net.dropped[r], w.net.dropped[r.back()] = true, true })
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

func (w *world) freeze(args []string) error {
	h := w.machine(args[0]).host
	h.frozen = true
	synctest.Wait()
	w.must(setWritable(h.disk, false))
	return nil
}

// mendDisks brings all pools back, and lets all data directories take writes.
func (w *world) mendDisks([]string) error {
	synctest.Wait()
	for _, m := range w.hosts {
		m.host.frozen = false
		if m.host.poolLost.Swap(false) && m.on() {
			m.host.importPool()
		}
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
