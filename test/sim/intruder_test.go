package sim

import (
	"slices"
	"time"
)

// closingTime is how long a running agent may leave a writable mount that another program has made.
const closingTime = 10 * time.Second

// intrusion is a replica that another program has mounted.
type intrusion struct {
	machine *machine
	replica string
}

func (c chooser) hostAndOption() []string {
	if host := c.anyHost(); host != nil {
		return append(host, pick(c.r, []string{"plain", "rw"}))
	}
	return nil
}

// mountReplicas is another program that runs zfs mount for all replicas of a host, as Proxmox does for its guests. It
// takes the host, and plain or rw. With rw it sets readonly=off first.
func (w *world) mountReplicas(args []string) error {
	m := w.machine(args[0])
	if !m.on() || m.host.poolLost.Load() {
		return errUntrue
	}
	pool := m.host.pool.Load()
	for _, d := range pool.PeekTree(poolName) {
		role := d.Local("tarn:role")
		if role == "" || role == "divergent" || d.Local("tarn:inert") != "" || d.Mountpoint == "" || d.Mounted && !d.ReadOnly {
			continue
		}
		if !d.ReadOnly || args[1] == "rw" {
			w.oracle.intrusions[intrusion{m, d.Local("tarn:replica")}] = time.Now()
		}
		pool.MountBeside(d.Name, args[1] == "rw")
	}
	return nil
}

// withoutIntrusions removes the writable mounts of other programs that the agent has yet to fence. No client reaches them.
// The time counts only while the agent runs, and has its pool.
func (o *oracle) withoutIntrusions(all []mount) []mount {
	for at, since := range o.intrusions {
		h := at.machine.host
		open := func(m mount) bool { return m.writable && at == intrusion{m.machine, m.replica} }
		switch {
		case !slices.ContainsFunc(all, open) || time.Since(since) > closingTime:
			delete(o.intrusions, at)
			continue
		case h.process == nil || h.process.ctx.Err() != nil || h.poolLost.Load():
			o.intrusions[at] = time.Now()
		}
		all = slices.DeleteFunc(all, open)
	}
	return all
}
