package gluster

import (
	"os"
	"path/filepath"
	"strings"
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
	c.cut(z, a)
	c.cut(z, b)
	c.must(a.client().write(c.ctx, file, 0, "new"))
	c.must(a.client().write(c.ctx, file, last, "mid"))
	c.until("a backlog", func() bool { return a.lags(z) })

	// With the healer of b alone, the heal from a to z is not affected by a cut between them.
	c.refuseHealers(a, z)
	c.mend()
	c.connected()
	c.until("the heal begins", func() bool { return z.at("file", 0) == "new" })
	c.cutFrom(z, a)
	c.must(z.client().write(c.ctx, file, last, "end"))
	if a.at("file", last) != "mid" {
		t.Fatal("the write has reached the source of the heal")
	}
	c.until("the heal ends", func() bool {
		healer := b.replica()
		return !b.lags(z) || healer.holds(func() bool { return !healer.clients[partHealer].connected(2) })
	})
	c.mend()
	c.refuseHealers()
	c.healed()
	for _, h := range c.hosts {
		if got := h.at("file", 0) + h.at("file", last); got != "newend" {
			t.Errorf("the brick of %s has %q, want newend", h.ip, got)
		}
	}
}
