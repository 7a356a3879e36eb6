package gluster

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

const procMkdir, procCreate = 4, 23

// interruptible is a share in which the calls of one procedure can be kept from other hosts.
type interruptible struct {
	*cluster
	held atomic.Uint32
}

func (i *interruptible) prepare(c *cluster) {
	i.cluster = c
	c.tap = func(sent call) {
		if sent.program == fileProgram && sent.procedure == i.held.Load() {
			<-c.ctx.Done()
		}
	}
}

// interrupt restarts a host as soon as a change of a name has reached its own brick. The client does not repeat the change.
func (i *interruptible) interrupt(h *host, procedure uint32, name string, change func(context.Context)) {
	exists := func() bool { _, err := os.Lstat(h.mount + "/brick/" + name); return err == nil }
	before := exists()
	ctx, giveUp := context.WithCancel(i.ctx)
	defer giveUp()
	i.held.Store(procedure)
	var client sync.WaitGroup
	client.Go(func() { change(ctx) })
	i.until("the change on one brick", func() bool { return exists() != before })
	i.kill(h)
	giveUp()
	client.Wait()
	i.held.Store(0)
	h.start()
}

// While z is away, a name comes to be on the brick of a alone. No client uses that name again.
func TestHealEndsAfterAnInterruptedChange(t *testing.T) {
	for name, fault := range map[string]func(i *interruptible, a, b *host){
		"create": func(i *interruptible, a, _ *host) {
			mount := a.hard()
			i.interrupt(a, procCreate, "half", func(ctx context.Context) { _ = mount.Write(ctx, "half", 0, nil) })
		},
		"mkdir": func(i *interruptible, a, _ *host) {
			client := a.client()
			dir, err := client.mkdir(i.ctx, a.lookup(""), "dir")
			i.must(err)
			i.interrupt(a, procMkdir, "dir/half", func(ctx context.Context) { _, _ = client.mkdir(ctx, dir, "half") })
		},
		"unlink": func(i *interruptible, _, b *host) {
			mount := b.hard()
			b.create("half", "data")
			i.interrupt(b, procUnlink, "half", func(ctx context.Context) { _ = mount.Remove(ctx, "half") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			var i interruptible
			c, a, b, z := three(t, i.prepare)
			l, mount := &ledger{}, a.hard()
			deleted := l.newFile()
			c.must(l.write(c.ctx, mount, deleted))
			c.kill(z)
			c.must(l.write(c.ctx, mount, l.newFile()))
			c.must(l.unlink(c.ctx, mount, deleted))
			fault(&i, a, b)
			z.start()
			c.healed()
			c.settle(l)
		})
	}
}

// With all bricks present, an interrupted creation leaves no record. It shows only when a brick is replaced.
func TestNewBrickFillsAfterAnInterruptedCreation(t *testing.T) {
	var i interruptible
	c := newCluster(t, 4)
	i.prepare(c)
	a, b, old, next := c.hosts[0], c.hosts[1], c.hosts[2], c.hosts[3]
	c.change(2, a.as(complete), b.as(complete), old.as(complete))
	c.serving()
	c.connected()
	a.create("whole", "data")
	mount := a.hard()
	i.interrupt(a, procCreate, "half", func(ctx context.Context) { _ = mount.Write(ctx, "half", 0, nil) })
	c.serving()
	c.healed()

	c.change(2, a.as(complete), b.as(complete), next.as(marking))
	c.must(old.engine.Remove(c.ctx, old.mount))
	c.change(2, a.as(complete), b.as(complete), next.as(filling))
	c.healed()
	next.stores("whole", "data")
}
