package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// toolPrefix begins the names of another tool's snapshots.
const toolPrefix = "autosnap_"

// toolEvents are the commands of another snapshot tool, for all replicas of a host.
var toolEvents = []event{
	{"tool-snapshot", 3, chooser.anyHost, (*world).toolSnapshot},
	{"tool-timer", 2, chooser.anyHost, (*world).startToolTimer},
	{"tool-prune", 3, chooser.hostWithToolSnapshots, (*world).toolPrune},
	{"tool-hold", 3, chooser.hostWithToolSnapshots, (*world).toolHold},
	{"tool-receive", 4, chooser.hostWithToolSnapshots, (*world).toolReceive},
	{"tool-snapshot-stays", 0, nil, (*world).toolSnapshotStays},
	{"roll-back", 1, chooser.hostAndAge, (*world).rollBack},
}

// toolPeriod is the interval of the tool's timer. It fires in the last second before each multiple.
const toolPeriod = 20

func (c chooser) hostAndAge() []string { return with(c.anyHost(), c.age()) }

func (c chooser) hostWithToolSnapshots() []string {
	return c.machineThat(func(m *machine) bool {
		return m.on() && c.oracle.history.has(func(h *holding) bool { return h.foreign && h.in.machine == m })
	})
}

func (m *machine) wasTouched() bool { return !m.host.touched.IsZero() }

// runTool calls command for each replica of a host. The commands take no time, so that the oracle can tell their work from tarn's.
func (w *world) runTool(m *machine, command func(*memzfs.Host, memzfs.Image) error) error {
	if !m.on() || m.host.poolLost.Load() {
		return errUntrue
	}
	pool := m.host.pool.Load()
	return w.oracle.byHand(func() (err error) {
		for _, d := range pool.Images() {
			if role := d.Properties["tarn:role"]; role != "" && role != "divergent" && strings.HasPrefix(d.Name, poolName) {
				err = errors.Join(err, command(pool, d))
			}
		}
		return err
	})
}

// byTool marks the commands that skip the hooks of a pool.
var byTool = memzfs.WithoutHooks(context.Background())

func toolSnapshots(d memzfs.Image) (names []string) {
	for _, s := range d.Snapshots {
		if strings.HasPrefix(s.Name, toolPrefix) {
			names = append(names, s.Name)
		}
	}
	return names
}

func (w *world) takeToolSnapshot(pool *memzfs.Host, d memzfs.Image) error {
	return pool.Snapshot(byTool, fmt.Sprint(d.Name, "@", toolPrefix, time.Since(w.began).Milliseconds()))
}

func (w *world) toolSnapshot(args []string) error {
	return w.runTool(w.machine(args[0]), w.takeToolSnapshot)
}

// toolSnapshotStays demands that a host still has a snapshot of the tool. The laws do not miss one whose files another state has.
func (w *world) toolSnapshotStays(args []string) error {
	if !slices.ContainsFunc(w.machine(args[0]).host.pool.Load().Images(), func(d memzfs.Image) bool { return len(toolSnapshots(d)) > 0 }) {
		w.broken(historyIsKept, "%s has destroyed the tool's snapshot", args[0])
	}
	return nil
}

// toolPrune destroys the tool's snapshots, as far as they are not held.
func (w *world) toolPrune(args []string) error {
	return w.runTool(w.machine(args[0]), func(pool *memzfs.Host, d memzfs.Image) (err error) {
		for _, name := range toolSnapshots(d) {
			err = errors.Join(err, pool.DestroySnapshots(byTool, d.Name, name))
		}
		return err
	})
}

// startToolTimer lets the tool replace its snapshots regularly, until mend-disks.
func (w *world) startToolTimer(args []string) error {
	w.machine(args[0]).host.toolRuns = true
	return nil
}

func (w *world) runToolTimer(m *machine) {
	if now := time.Now(); m.host != nil && m.host.toolRuns && (now.Unix()+1)%toolPeriod == 0 && now.Add(tick).Unix() > now.Unix() {
		_ = errors.Join(w.toolPrune([]string{m.name}), w.toolSnapshot([]string{m.name})) // it tries again next time
	}
}

// toolHold holds the tool's newest snapshots, until mend-disks.
func (w *world) toolHold(args []string) error {
	return w.runTool(w.machine(args[0]), func(pool *memzfs.Host, d memzfs.Image) error {
		if names := toolSnapshots(d); len(names) > 0 {
			return pool.Hold(byTool, "tool", d.Name+"@"+names[len(names)-1])
		}
		return nil
	})
}

// stopTool ends the tool's timer and its holds.
func (w *world) stopTool(m *machine) {
	m.host.toolRuns = false
	pool := m.host.pool.Load()
	for _, d := range pool.Images() {
		for _, name := range toolSnapshots(d) {
			w.must(zfs.Ignore(pool.Release(byTool, "tool", d.Name+"@"+name), zfs.ErrNotExist))
		}
	}
}

// toolReceive acts like zfs receive -F of a stream that is based on the tool's newest snapshot. It destroys all later ones, and
// adds one. On an active replica that has other files.
func (w *world) toolReceive(args []string) error {
	m := w.machine(args[0])
	return w.runTool(m, func(pool *memzfs.Host, d memzfs.Image) error {
		names := toolSnapshots(d)
		if len(names) == 0 {
			return nil
		}
		if err := w.rollBackTo(m, d, names[len(names)-1]); err != nil {
			return err
		}
		if l := w.oracle.ledgerOf(d.Properties["tarn:share"]); l.writer.machine == m && l.writer.dataset == d.Name {
			w.oracle.store(l.writer, w.oracle.versions.edit(w.oracle.random, l.head))
		}
		return w.takeToolSnapshot(pool, d)
	})
}

// rollBack takes a host and an age. It is a person's zfs rollback -r to the newest snapshots of that age.
func (w *world) rollBack(args []string) error {
	m, at := w.machine(args[0]), ago(args[1]).AsTime()
	return w.runTool(m, func(_ *memzfs.Host, d memzfs.Image) error {
		for _, s := range slices.Backward(d.Snapshots) {
			if !s.Creation.After(at) {
				return w.rollBackTo(m, d, s.Name)
			}
		}
		return nil
	})
}

// rollBackTo rolls back a copy, or an active replica that is served. The writes after the snapshot are no longer the share's.
func (w *world) rollBackTo(m *machine, d memzfs.Image, snapshot string) error {
	l := w.oracle.ledgerOf(d.Properties["tarn:share"])
	isWriter := l.writer.machine == m && l.writer.dataset == d.Name && slices.Contains(w.oracle.mounts, l.writer)
	if !isWriter && d.Properties["tarn:role"] != "replica" {
		return errUntrue
	}
	if err := m.host.pool.Load().RollBack(d.Name + "@" + snapshot); err != nil {
		return err
	}
	m.host.touched = time.Now()
	if w.oracle.service.forget(m); isWriter {
		present := w.oracle.versionIn(m, d.Name)
		l.rolledBack[l.writer], l.head = append(l.rolledBack[l.writer], l.head.beyond(present)...), present
	}
	return nil
}
