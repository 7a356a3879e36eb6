package sim

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// storageFaults last until mend-disks.
var storageFaults = []event{
	{"tear", 3, chooser.anyHost, (*world).tear},
	{"fill", 3, chooser.hostAndRoom, (*world).fill},
	{"busy", 3, chooser.anyHost, (*world).makeBusy},
	{"slow-unmounts", 2, chooser.anyHost, (*world).slowUnmounts},
	{"unplug", 6, chooser.ifDiskIsIn, (*world).unplug},
	{"plug", 6, chooser.ifDiskIsOut, (*world).plug},
}

const (
	// slowUnmountTime is how long an unmount of the agent takes with slow-unmounts, and slowFenceTime one of the dead-man.
	slowUnmountTime = 20 * time.Second
	slowFenceTime   = 300 * time.Millisecond
)

// troubles are those of a host's pools. They are safe for any goroutine.
type troubles struct {
	poolLost  atomic.Bool
	unplugged atomic.Bool // the disk is away, which is no fault
	torn      atomic.Bool // each stream ends halfway
	full      atomic.Bool
	busy      atomic.Bool // programs have files open, so that only a forced unmount succeeds
	slow      atomic.Bool // unmounts take long
	noNFS     atomic.Bool // the NFS server does not answer
	noACLs    atomic.Bool // ZFS refuses to set acltype
}

// slowsReplication reports whether the host may fail to take, send or receive snapshots.
func (t *troubles) slowsReplication() bool {
	return t.poolLost.Load() || t.torn.Load() || t.full.Load()
}

func (t *troubles) any() bool {
	return t.slowsReplication() || t.busy.Load() || t.slow.Load() || t.noNFS.Load() || t.noACLs.Load()
}

func (t *troubles) isAway(object string) bool {
	return object != "" && t.poolLost.Load() || strings.HasPrefix(object, diskName) && t.unplugged.Load()
}

func (c chooser) hostAndRoom() []string {
	return with(c.anyHost(), pick(c.r, []string{"0", "4", "12"}))
}

func (c chooser) ifDiskIsIn() []string {
	return when(c.cluster.Disk && !c.hosts[0].host.unplugged.Load())
}
func (c chooser) ifDiskIsOut() []string { return when(c.hosts[0].host.unplugged.Load()) }

func (w *world) tear(args []string) error {
	w.machine(args[0]).host.torn.Store(true)
	return nil
}

// fill takes a host, and the number of snapshots for which its pool still has room.
func (w *world) fill(args []string) error {
	h := w.machine(args[0]).host
	room, err := strconv.Atoi(args[1])
	h.wasFull = true
	h.full.Store(true)
	h.pool.Load().Fill(poolName, room)
	return err
}

// makeBusy lets programs open files in all mounts of a host. They end with the agent.
func (w *world) makeBusy(args []string) error {
	h := w.machine(args[0]).host
	h.busy.Store(true)
	for _, name := range h.pool.Load().Mounted() {
		h.pool.Load().SetBusy(name, true)
	}
	return nil
}

func (w *world) slowUnmounts(args []string) error {
	w.machine(args[0]).host.slow.Store(true)
	return nil
}

// unplug pulls the disk out of s1, unless it has another replica than a local copy.
func (w *world) unplug([]string) error {
	for r := range w.oracle.log.Replicas() {
		if r.GetPool() == diskName && r.GetOffsite() == nil {
			return errUntrue
		}
	}
	w.hosts[0].host.unplugged.Store(true)
	return nil
}

func (w *world) plug([]string) error {
	w.hosts[0].host.unplugged.Store(false)
	return nil
}

// mendPools ends the troubles of a host's pools.
func (w *world) mendPools(m *machine) {
	h, pool := m.host, m.host.pool.Load()
	for _, trouble := range []*atomic.Bool{&h.torn, &h.full, &h.busy, &h.slow, &h.noNFS, &h.noACLs} {
		trouble.Store(false)
	}
	pool.Enlarge()
	pool.CloseFiles()
	if h.poolLost.Swap(false) && m.on() {
		h.importPool()
	}
}

// engine is the storage of a host as its agent sees it: commands take time, and may fail.
type engine struct {
	*memzfs.Host
	troubles    *troubles
	firstCopy   time.Duration
	slowMembers *sync.Map
}

func (w *world) openEngine(h *host) engine {
	pool := h.pool.Load()
	pool.SetHooks(func(call int, op, object string) error {
		sleep(time.Duration(rand.NewPCG(w.seed, uint64(call)).Uint64()%20) * time.Millisecond)
		if h.isAway(object) {
			return &zfs.Error{Op: op, Object: object, Class: zfs.ErrPoolUnavailable}
		}
		return nil
	}, func(_ int, op, _ string) error {
		if op == "mount" || op == "set" || op == "inherit" {
			w.mayHaveNewWriter()
		}
		return nil
	})
	return engine{pool, &h.troubles, w.cluster.FirstCopy, &w.slowMembers}
}

func (e engine) Pools(ctx context.Context) ([]zfs.PoolStatus, error) {
	all, err := e.Host.Pools(ctx)
	return slices.DeleteFunc(all, func(p zfs.PoolStatus) bool { return e.troubles.isAway(p.Name) }), err
}

func (e engine) Set(ctx context.Context, name string, props map[string]string) error {
	if _, asked := props[zfs.PropACLType]; asked && e.troubles.noACLs.Load() {
		return &zfs.Error{Op: "set", Object: name, Class: zfs.ErrUnsupported}
	}
	return e.Host.Set(ctx, name, props)
}

func (e engine) Unmount(ctx context.Context, name string, force bool) error {
	for begun := time.Now(); e.troubles.slow.Load() && time.Since(begun) < slowUnmountTime && ctx.Err() == nil; {
		delay(ctx, tick)
	}
	return e.Host.Unmount(ctx, name, force)
}

func (e engine) Receive(ctx context.Context, req zfs.ReceiveRequest, r io.Reader) error {
	dataset, _, _ := strings.Cut(req.Target, "@")
	if _, _, exists := e.Peek(dataset); !exists {
		delay(ctx, e.firstCopy)
	} else if until, slow := e.slowMembers.Load(dataset); slow {
		delay(ctx, time.Until(until.(time.Time)))
	}
	if e.troubles.torn.Load() {
		r = firstHalf(r)
		delay(ctx, time.Second)
	}
	return e.Host.Receive(ctx, req, r)
}

// firstHalf returns the header of a stream, and half of the rest.
func firstHalf(r io.Reader) io.Reader {
	in := bufio.NewReader(r)
	header, _ := in.ReadBytes('\n') // the receive fails in any case
	rest, _ := io.ReadAll(in)
	return bytes.NewReader(append(header, rest[:len(rest)/2]...))
}

func delay(ctx context.Context, d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
}
