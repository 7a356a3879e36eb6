package gluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"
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

// withSpare starts a share on three of four hosts.
func (i *interruptible) withSpare(t *testing.T) (c *cluster, a, b *host) {
	c = newCluster(t, 4)
	i.prepare(c)
	a, b = c.hosts[0], c.hosts[1]
	b.limit()
	c.change(2, a.as(complete), b.as(complete), c.hosts[2].as(complete))
	c.serving()
	c.connected()
	c.healed() // a brick that starts seconds after the others is outdated at first
	return c, a, b
}

func (i *interruptible) replaceThird() (next *host) {
	a, b, next := i.hosts[0], i.hosts[1], i.hosts[3]
	i.change(2, a.as(complete), b.as(complete), next.as(marking))
	i.change(2, a.as(complete), b.as(complete), next.as(filling))
	return next
}

// interrupt kills a host as soon as a change of a name has reached its own brick. The client does not repeat the change.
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
			c.startAll()
			c.healed()
			c.settle(l)
		})
	}
}

// With all bricks present, an interrupted creation leaves no record. It shows only when a brick is replaced.
func TestNewBrickFillsAfterAnInterruptedCreation(t *testing.T) {
	var i interruptible
	c, a, _ := i.withSpare(t)
	a.create("whole", "data")
	mount := a.hard()
	i.interrupt(a, procCreate, "half", func(ctx context.Context) { _ = mount.Write(ctx, "half", 0, nil) })
	a.start()
	c.serving()
	c.healed()

	c.kill(c.hosts[2])
	next := i.replaceThird()
	c.healed()
	next.stores("whole", "data")
}

// A program saves a file by renaming a new one over it, and the rename reaches only the brick of a.
func TestFileIsReadableAfterAnInterruptedSave(t *testing.T) {
	for name, test := range map[string]struct {
		away, writtenAgain bool
		want               string
	}{
		"one host fails":            {want: "old"},
		"the file is written again": {writtenAgain: true, want: "later"},
		"the third host is away":    {away: true, want: "new"},
	} {
		t.Run(name, func(t *testing.T) {
			var i interruptible
			c, a, b, z := three(t, i.prepare)
			mount := a.hard()
			create := func(name, content string) {
				c.must(mount.Write(c.ctx, name, 0, []byte(content)))
				mount.Forget(c.ctx, name)
			}
			create("file", "stale")
			if test.away {
				c.kill(z)
			}
			c.must(mount.Remove(c.ctx, "file"))
			create("file", "old")
			create("draft", "new")
			i.interrupt(a, procRename, "draft", func(ctx context.Context) { _ = mount.Rename(ctx, "draft", "file") })
			if test.writtenAgain {
				c.must(b.client().write(c.ctx, b.lookup("file"), 0, "later"))
			}
			c.startAll()
			c.serving()
			c.connected()
			c.healed()
			for _, h := range c.hosts {
				h.comesToRead("file", test.want)
				h.comesToRead("draft", "new")
			}
			c.healed()
			for _, h := range c.hosts {
				h.stores("file", test.want)
				h.stores("draft", "new")
			}
		})
	}
}

// After the interrupted save, clients go on writing to the old file. Then one of its two bricks is replaced, and the new brick
// copies the vote of a.
func TestOutvotedFileKeepsItsWrites(t *testing.T) {
	t.Run("by a lookup", func(t *testing.T) { outvote(t, func(*cluster, *host, *host) {}) })
	t.Run("by the heal of a full brick", func(t *testing.T) {
		outvote(t, func(c *cluster, a, b *host) {
			filler := b.fill()
			var name string
			c.until("a missed creation", func() bool { // the brick looks at its space every five seconds
				name = uuid.NewString()
				c.must(a.hard().Write(c.ctx, name, 0, nil))
				_, err := os.Lstat(b.mount + "/brick/" + name)
				return err != nil
			})
			_, _ = reader(c.ctx, b.hard())("file") // it may give EIO
			c.must(os.Remove(filler))
			c.until("its heal", func() bool { _, err := os.Lstat(b.mount + "/brick/" + name); return err == nil })
		})
	})
}

// outvote calls meanwhile when b has the only copy of a write, and cannot save it.
func outvote(t *testing.T, meanwhile func(c *cluster, a, b *host)) {
	var i interruptible
	c, a, b := i.withSpare(t)
	a.create("file", "old")
	a.create("draft", "new")
	mount := a.hard()
	i.interrupt(a, procRename, "draft", func(ctx context.Context) { _ = mount.Rename(ctx, "draft", "file") })
	c.must(b.client().write(c.ctx, b.lookup("file"), 0, "later"))
	c.kill(c.hosts[2])
	outvoted := b.mount + "/outvoted"
	c.must(os.WriteFile(outvoted, nil, 0o600)) // so that no copy can be saved
	a.start()
	i.replaceThird()
	c.until("a refused removal", func() bool {
		log, _ := os.ReadFile(b.replica().logs + "/lookup.log")
		return strings.Count(string(log), "expunging file") > 1
	})
	meanwhile(c, a, b)
	b.stores("file", "later")

	c.must(os.Remove(outvoted))
	c.healed()
	b.stores("file", "new")
	saved, _ := os.ReadDir(outvoted)
	if len(saved) != 1 {
		t.Fatalf("the saved files are %v", saved)
	}
	b.stores("../outvoted/"+saved[0].Name(), "later")
	c.until("the report counts it", func() bool { return b.replica().report().GetMirror().GetOutvotedFiles() == 1 })
}

// Only z has recorded that a lacks changes of a file and a directory. Both are deleted while z is away.
func TestHealSavesDeletedFilesThatAreAhead(t *testing.T) {
	c, a, _, z := three(t)
	mount := a.hard()
	dir, err := a.client().mkdir(c.ctx, a.lookup(""), "dir")
	c.must(err)
	for _, name := range []string{"file", "inner", "plain"} {
		c.must(mount.Write(c.ctx, name, 0, []byte(name)))
		mount.Forget(c.ctx, name)
	}
	c.must(a.client().rename(c.ctx, a.lookup(""), "inner", dir, "inner"))
	c.kill(z)
	z.markAhead("file", "dir", "dir/inner")
	c.must(mount.Remove(c.ctx, "file"))
	c.must(errors.Join(a.client().remove(c.ctx, dir, "inner"), mount.Remove(c.ctx, "dir"), mount.Remove(c.ctx, "plain")))
	outvoted := z.mount + "/outvoted"
	c.must(os.WriteFile(outvoted, nil, 0o600))
	z.start()
	c.until("a refused removal", func() bool {
		return slices.ContainsFunc(c.hosts[:2], func(h *host) bool {
			log, _ := os.ReadFile(h.replica().logs + "/healer.log")
			return strings.Count(string(log), rootID+"/file (") > 1
		})
	})
	z.stores("file", "file")

	c.must(os.Remove(outvoted))
	c.healed()
	c.until("two saved files", func() bool { saved, _ := filepath.Glob(outvoted + "/*Z"); return len(saved) == 2 })
	for _, h := range c.hosts {
		if left, _ := filepath.Glob(h.mount + "/brick/[a-z]*"); len(left) > 0 {
			t.Errorf("%v were deleted", left)
		}
	}
}

// markAhead records on a brick that the first slot lacks a change of some files.
func (h *host) markAhead(names ...string) {
	for _, name := range names {
		f, err := os.OpenInRoot(h.mount+"/brick", name)
		h.c.must(err)
		err = unix.Fsetxattr(int(f.Fd()), pendingPrefix+slotName(h.c.want.GetShareId(), 0), words(0, 1, 0), 0)
		h.c.must(errors.Join(err, f.Close()))
	}
}

func TestAnswerOfABrickAllowsNoRemoval(t *testing.T) {
	c, a, _, _ := three(t, func(c *cluster) { c.hosts[1].passesOn = true })
	a.create("file", "data")
	for slot, h := range c.hosts {
		conn, err := a.replica().ask(c.ctx, slot, mayRemove, slot, rootID, "file")
		if err == nil {
			conn.Close()
		}
		if (err != nil) != h.passesOn {
			t.Errorf("%s answers %v", h.ip, err)
		}
	}
}

// comesToRead checks the first read that does not fail.
func (h *host) comesToRead(name, want string) {
	h.c.t.Helper()
	read := reader(h.c.ctx, h.hard())
	h.c.until("a read of "+name, func() bool {
		got, err := read(name)
		if err == nil && string(got) != want {
			h.c.t.Errorf("%s reads %q in %s, want %q", h.ip, got, name, want)
		}
		return err == nil
	})
}

// ZFS neither destroys nor exports a dataset that is mounted in any namespace.
func TestMountFollowsTheHostsUnmounts(t *testing.T) {
	c, a, _, _ := three(t)
	pool := t.TempDir()
	c.must(unix.Mount("pool", pool, "tmpfs", 0, ""))
	defer unix.Unmount(pool, unix.MNT_DETACH)
	c.must(unix.Mount("", pool, "", unix.MS_SHARED, "")) // as under systemd
	dataset := pool + "/dataset"
	c.must(os.Mkdir(dataset, 0o700))
	c.must(unix.Mount("dataset", dataset, "tmpfs", 0, ""))
	r := a.replica()
	c.must(r.withMount(c.ctx, partAudit, r.localVolfile(0), func(root string) error {
		c.must(unix.Unmount(dataset, 0))
		process, _, _ := strings.Cut(root, "/root/")
		mounts, err := os.ReadFile(process + "/mounts")
		if strings.Contains(string(mounts), dataset) {
			t.Errorf("%s is still mounted for %s", dataset, process)
		}
		return err
	}))
}
