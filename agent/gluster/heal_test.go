package gluster

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// at returns three bytes of a file in the host's brick.
func (h *host) at(name string, offset int64) string {
	file, err := os.Open(filepath.Join(h.mount, "brick", name))
	h.c.must(err)
	defer file.Close()
	data := make([]byte, 3)
	_, err = file.ReadAt(data, offset)
	h.c.must(err)
	return string(data)
}

func TestHealKeepsAWriteThatItsSourceMisses(t *testing.T) {
	c, a, b, z := three(t)
	const last, piece = 48 << 20, 1 << 19
	file, writer := a.create("file", ""), a.client()
	for at := 0; at <= last; at += piece {
		c.must(writer.write(c.ctx, file, at, strings.Repeat("old ", piece/4)))
	}
	c.cut(z, a, b)
	c.must(a.client().write(c.ctx, file, 0, "new"))
	c.must(a.client().write(c.ctx, file, last, "mid"))
	c.until("a backlog", func() bool { return a.lags(z) })

	// With the healer of b alone, the heal from a to z is not affected by a cut between them.
	c.refuseHealers(a, z)
	c.mend()
	c.connected()
	c.until("the heal begins", func() bool { return z.at("file", 0) == "new" })
	c.cutFrom(z, a)
	// A write of z would miss the source of the heal. It has to wait until z is healed, or has that source again.
	c.until("z stops, or is healed", func() bool { return !z.report.Writable || !b.lags(z) })
	written, client := make(chan error, 1), z.client()
	go func() { written <- client.write(c.ctx, file, last, "end") }()
	c.until("the heal ends", func() bool {
		healer := b.replica()
		return !b.lags(z) || healer.holds(func() bool { return !healer.clients[partHealer].connected(2) })
	})
	c.mend()
	c.must(<-written)
	c.refuseHealers()
	c.healed()
	for _, h := range c.hosts {
		if got := h.at("file", 0) + h.at("file", last); got != "newend" {
			t.Errorf("the brick of %s has %q, want newend", h.ip, got)
		}
	}
}

func TestHealKeepsAWriteThatItsFullSourceRefuses(t *testing.T) {
	t.Run("through the healed host", func(t *testing.T) { healFromFullBrick(t, 2, 0) })
	t.Run("in part, through the third host", func(t *testing.T) { healFromFullBrick(t, 1, 4096) })
}

// healFromFullBrick writes into a hole of a file while that is healed from a brick that has room for only
// the first bytes of the write.
func healFromFullBrick(t *testing.T, through, room int) {
	c := newCluster(t, 3)
	a, b, z := c.hosts[0], c.hosts[1], c.hosts[2]
	a.limit()
	c.change(2, a.as(complete), b.as(complete), z.as(complete))
	c.serving()
	c.connected()
	const hole, piece = 48 << 20, 1 << 19
	file, writer := a.create("file", ""), a.client()
	for at := 0; at < hole; at += piece {
		c.must(writer.write(c.ctx, file, at, strings.Repeat("old ", piece/4)))
	}
	c.must(writer.write(c.ctx, file, hole+4096, "old"))
	c.cut(z, a, b)
	c.must(a.client().write(c.ctx, file, 0, "new"))
	c.must(a.client().write(c.ctx, file, hole+4096, "mid"))
	c.until("a backlog", func() bool { return a.lags(z) })
	filler := a.fill()

	c.refuseHealers(a, z)
	c.mend()
	c.connected()
	c.until("the heal begins", func() bool { return z.at("file", 0) == "new" })
	c.must(c.hosts[through].client().write(c.ctx, file, hole-room, strings.Repeat("x", room)+"end"))
	if a.at("file", hole) == "end" {
		t.Fatal("the write has reached the source of the heal")
	}
	c.until("a heal passes the write", func() bool { return z.at("file", hole+4096) == "mid" })
	if got := z.at("file", hole); got != "end" {
		t.Errorf("the heal has overwritten the write with %q", got)
	}
	c.must(os.Remove(filler))
	c.refuseHealers()
	c.healed()
	for _, h := range c.hosts {
		if got := h.at("file", 0) + h.at("file", hole); got != "newend" {
			t.Errorf("the brick of %s has %q, want newend", h.ip, got)
		}
	}
}

func TestBrickThatIsFullOfDeletedFilesHealsUnderWriters(t *testing.T) {
	c := newCluster(t, 3)
	a, b, z := c.hosts[0], c.hosts[1], c.hosts[2]
	z.limit()
	c.change(2, a.as(complete), b.as(complete), z.as(complete))
	c.serving()
	c.connected()
	first, second := a.create("first", ""), b.create("second", "")
	c.must(a.client().write(c.ctx, a.create("deleted", ""), 0, strings.Repeat("old ", 1<<17)))
	c.cut(z, a, b)
	c.until("a cut", func() bool {
		r := a.replica()
		return r.holds(func() bool { return r.clients[partOwn].links[2] == nil })
	})
	c.must(a.client().write(c.ctx, first, 0, "0"))
	c.until("a backlog", func() bool { return a.lags(z) })
	_, err := a.client().call(c.ctx, putHandle(a.lookup("")), appendOpaque(words(28), "deleted")) // REMOVE
	c.must(err)
	z.fill()
	stopFirst, stopSecond := c.keepWriting(a.client(), first), c.keepWriting(b.client(), second)
	c.mend()
	c.until("the deleted file is gone", func() bool {
		_, err := os.Stat(filepath.Join(z.mount, "brick", "deleted"))
		return errors.Is(err, fs.ErrNotExist)
	})
	one, two := stopFirst(), stopSecond()
	c.healed()
	z.stores("first", one)
	z.stores("second", two)
}

// limit gives the host a small file system.
func (h *host) limit() {
	h.c.must(syscall.Mount("tmpfs", h.mount, "tmpfs", 0, "size=64m"))
	h.c.t.Cleanup(func() { h.c.must(syscall.Unmount(h.mount, syscall.MNT_DETACH)) })
}

// fill uses up the space of that file system, and returns the file that has it.
func (h *host) fill() string {
	filler := filepath.Join(h.mount, "filler")
	if err := os.WriteFile(filler, make([]byte, 64<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		h.c.t.Fatalf("the brick is not full: %v", err)
	}
	return filler
}
