package gluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const nesting = 17

var longName = strings.Repeat("d", 254)

// bury creates the file d/d/.../d, and then gives each directory longName. It returns the handles of the root and of those.
func (h *host) bury() (dirs []string) {
	c, client := h.c, h.client()
	dirs = []string{h.lookup("")}
	for i := range nesting {
		dir, err := client.mkdir(c.ctx, dirs[i], "d")
		c.must(err)
		dirs = append(dirs, dir)
	}
	h.create("file", "data")
	c.must(client.rename(c.ctx, dirs[0], "file", dirs[nesting], "d"))
	for _, dir := range slices.Backward(dirs[:nesting]) {
		c.must(client.rename(c.ctx, dir, "d", dir, longName))
	}
	return dirs
}

func (h *host) shorten(parents []string) {
	client := h.client()
	for _, dir := range parents {
		h.c.must(client.rename(h.c.ctx, dir, longName, dir, "d"))
	}
}

func TestNewBrickIsBehindWhileAPathIsTooLong(t *testing.T) {
	var i interruptible
	c, a, _ := i.withSpare(t)
	dirs := a.bury()
	c.kill(c.hosts[2])
	next := i.replaceThird()
	c.until("a heal that has failed twice", func() bool {
		return slices.ContainsFunc(c.hosts[:2], func(h *host) bool {
			log, _ := os.ReadFile(h.replica().logs + "/healer.log")
			return strings.Count(string(log), "File name too long") > slots
		})
	})
	if err := a.replica().checkNoBacklog(c.ctx, 2); err != errOutdated {
		t.Fatalf("the new brick has no backlog: %v", err)
	}
	a.shorten(dirs[:2]) // no client looks at the deeper ones
	c.healed()
	next.stores("d/d/"+strings.Repeat(longName+"/", nesting-2)+"d", "data")
}

func TestHealSavesAFileWhosePathIsTooLong(t *testing.T) {
	c, a, _, z := three(t)
	dirs := a.bury()
	c.kill(z)
	z.markAhead(longName, strings.Repeat(longName+"/", nesting)+"d")
	a.shorten(dirs[:nesting])
	client := a.client()
	for _, dir := range slices.Backward(dirs) {
		c.must(client.remove(c.ctx, dir, "d"))
	}
	z.start()
	c.healed()
	var saved []string
	c.until("a saved file", func() bool { saved, _ = filepath.Glob(z.mount + "/outvoted/*Z"); return len(saved) == 1 })
	z.stores("../outvoted/"+filepath.Base(saved[0]), "data")
}
