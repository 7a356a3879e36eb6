package gluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"tarn/test/chaos/nfs"
)

// ledger records the changes that clients have begun, and those that were acknowledged.
type ledger struct {
	mu    sync.Mutex
	Files []*file
	// Serial numbers the names and contents. Done counts the acknowledged changes.
	Serial, Done int
}

// file has every state that a client may find. Only during a change, or after one that failed, are there several.
type file struct {
	Names, Contents []string
	MayBeMissing    bool
	// Former are names that must not exist.
	Former []string
	// Renaming is the time of its slowest rename. One that was repeated after a fault takes seconds.
	Renaming time.Duration
	busy     bool
}

func (f *file) certain() bool { return len(f.Names) == 1 && len(f.Contents) == 1 && !f.MayBeMissing }

func (l *ledger) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *ledger) next() (text string) {
	l.locked(func() { l.Serial++; text = fmt.Sprintf("%06d", l.Serial) })
	return text
}

func (l *ledger) done() (n int) {
	l.locked(func() { n = l.Done })
	return n
}

func (l *ledger) newFile() *file {
	f := &file{Names: []string{l.next()}, Contents: []string{""}, MayBeMissing: true, busy: true}
	l.locked(func() { l.Files = append(l.Files, f) })
	return f
}

// acknowledge records the result of a change, unless it has failed.
func (l *ledger) acknowledge(err error, record func()) error {
	if err == nil {
		l.locked(func() { l.Done++; record() })
	}
	return err
}

// write creates or overwrites a file. All contents have one size, so that a heal cannot choose by that.
func (l *ledger) write(ctx context.Context, mount *nfs.Hard, f *file) error {
	content := l.next()
	l.locked(func() { f.Contents = append(f.Contents, content) })
	defer mount.Forget(ctx, f.Names[0])
	return l.acknowledge(mount.Write(ctx, f.Names[0], 0, []byte(content)), func() { f.Contents, f.MayBeMissing = []string{content}, false })
}

func (l *ledger) rename(ctx context.Context, mount *nfs.Hard, f *file) error {
	from, to, begun := f.Names[0], l.next(), time.Now()
	l.locked(func() { f.Names = []string{from, to} })
	return l.acknowledge(mount.Rename(ctx, from, to), func() {
		f.Names, f.Former, f.Renaming = []string{to}, append(f.Former, from), max(f.Renaming, time.Since(begun))
	})
}

func (l *ledger) unlink(ctx context.Context, mount *nfs.Hard, f *file) error {
	l.locked(func() { f.MayBeMissing = true })
	return l.acknowledge(mount.Remove(ctx, f.Names[0]), func() { f.Names, f.Former = nil, append(f.Former, f.Names...) })
}

// check returns an error unless read finds the file as it was acknowledged. Nothing is promised of a file whose creation or
// deletion has failed.
func (f *file) check(read func(name string) ([]byte, error)) error {
	for _, name := range f.Former {
		if content, err := read(name); !errors.Is(err, nfs.NotFound) && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s was deleted or renamed, and reads %q, %v: %+v", name, content, err, *f)
		}
	}
	var wrong error
	for _, name := range f.Names {
		if f.MayBeMissing {
			break
		}
		content, err := read(name)
		if err == nil && slices.Contains(f.Contents, string(content)) {
			return nil
		}
		wrong = errors.Join(wrong, fmt.Errorf("%s reads %q, %v: %+v", name, content, err, *f))
	}
	return wrong
}

func reader(ctx context.Context, mount *nfs.Hard) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) {
		defer mount.Forget(ctx, name)
		return mount.Read(ctx, name)
	}
}

func (h *host) hard() *nfs.Hard {
	mount := &nfs.Hard{Address: fmt.Sprintf("%s:%d", h.ip, h.port()), Path: "/" + h.c.want.ShareId}
	h.c.t.Cleanup(mount.Close)
	return mount
}

// take returns one of the newest files that no other client uses, or nil.
func (l *ledger) take(chance *rand.Rand) (f *file) {
	l.locked(func() {
		if i := len(l.Files) - 1 - chance.IntN(6); i >= 0 && !l.Files[i].busy {
			f = l.Files[i]
			f.busy = true
		}
	})
	return f
}

// step checks a file and changes it, or creates one.
func (c *cluster) step(l *ledger, mount *nfs.Hard, chance *rand.Rand) {
	change, f := l.write, l.take(chance)
	if f == nil {
		f = l.newFile()
	} else if err := f.check(reader(c.ctx, mount)); err != nil {
		c.t.Errorf("through %s: %v", mount.Address, err)
		return
	} else if f.certain() {
		change = []func(context.Context, *nfs.Hard, *file) error{l.write, l.write, l.rename, l.rename, l.unlink}[chance.IntN(5)]
	} else {
		l.locked(func() { f.busy = false })
		f = l.newFile()
	}
	if err := change(c.ctx, mount, f); err != nil {
		c.t.Logf("a change through %s has failed: %v: %+v", mount.Address, err, *f)
	}
	l.locked(func() { f.busy = false })
}

// work runs a client at each host. stop returns when each has finished its last change.
func (c *cluster) work(l *ledger, seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(c.ctx)
	var clients sync.WaitGroup
	for i, h := range c.hosts {
		mount, chance := h.hard(), rand.New(rand.NewPCG(seed, uint64(1+i)))
		clients.Go(func() {
			for pause(ctx, time.Duration(chance.IntN(20))*time.Millisecond) {
				c.step(l, mount, chance)
			}
		})
	}
	c.t.Cleanup(clients.Wait)
	return func() { cancel(); clients.Wait() }
}

// verify checks all files through some hosts.
func (c *cluster) verify(l *ledger, through ...*host) {
	c.t.Helper()
	for _, h := range through {
		read := reader(c.ctx, h.hard())
		for _, f := range l.Files {
			if err := f.check(read); err != nil {
				c.t.Errorf("through %s: %v", h.ip, err)
			}
		}
	}
}

// settle checks all files through each host as soon as they serve, and on each brick when they are healed.
func (c *cluster) settle(l *ledger) {
	c.t.Helper()
	c.serving()
	c.verify(l, c.hosts...)
	c.healed()
	for _, h := range c.hosts {
		for _, f := range l.Files {
			if err := f.check(func(name string) ([]byte, error) { return os.ReadFile(filepath.Join(h.mount, "brick", name)) }); err != nil {
				c.t.Errorf("on the brick of %s: %v", h.ip, err)
			}
		}
	}
}
