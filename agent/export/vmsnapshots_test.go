package export

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/agent/netns"
)

// Clients read a share's past in .zfs/snapshot, and reach no other mount below the share. Their open
// files keep neither a snapshot from being destroyed nor the share from being unmounted.
func TestKernelNFSServesSnapshots(t *testing.T) {
	for name, options := range protocols {
		for _, where := range []string{"host", "address"} {
			t.Run(name+"-"+where, func(t *testing.T) {
				g := newGuest(t)
				g.pool("a")
				g.share("a/s", "/srv/s")
				c := g.client(5, options)
				t.Cleanup(func() { _ = g.Remove(context.Background(), "/srv/s") })
				if _, isZFS := g.disk.(zfsDisk); !isZFS {
					g.checkPlantedControlDir()
				} else if where == "host" {
					g.checkSnapshots(g.Kernel, c, "", "/srv/s")
				} else {
					g.checkSnapshots(g.serverBeside(c), c, "/s", "/s")
				}
			})
		}
	}
}

// serverBeside runs the server of a service address in a client's own network.
func (g *guest) serverBeside(c *client) *Nfsd {
	g.run("ip", "-n", c.net, "addr", "add", "10.9.5.1/32", "dev", "lo")
	n, err := NewNfsd(NfsdConfig{
		Table: filepath.Join(g.dir, "nfsd.json"), Dir: "/tmp/" + c.net, Namespace: netns.Namespace("/run/netns/" + c.net),
		Host: "10.9.5.1", Threads: 4, Logger: slog.Default(),
	})
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() {
		if err := n.where.dismantle(); err != nil {
			g.t.Error(err)
		}
	})
	runExporter(g.t, n)
	return n
}

func (g *guest) checkSnapshots(server exporter, c *client, name, path string) {
	t := g.t
	g.run("sh", "-ec", `cd /srv/s; for s in one "two words" three; do echo $s >f; zfs snapshot "a/s@$s"; done; echo now >f
		zfs create a/s/child; echo secret >child/f`)
	want := exportsOf(shareFSID, rule("w", "10.9.5.0/24", rw))
	want.Path = name
	mustApply(t, server, "/srv/s", want, false)
	at := c.mustMount(path)
	open := map[string]*os.File{}
	for _, snapshot := range []string{"one", "two words", "three"} {
		f, err := os.Open(at + snapshotDir + snapshot + "/f")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if got, err := readOpen(f); err != nil || got != snapshot+"\n" {
			t.Errorf("snapshot %s has %q, %v", snapshot, got, err)
		}
		open[snapshot] = f
	}
	if err := writeNow(at+snapshotDir+"one/hello", "changed"); !refused(err) {
		t.Errorf("write into a snapshot: %v", err)
	}
	if got, err := readNow(at + "/child/f"); err == nil {
		t.Errorf("the dataset below the share is served: %q", got)
	}

	want.ExpiredSnapshots = []string{"one"}
	mustApply(t, server, "/srv/s", want, false)
	g.run("zfs", "destroy", "a/s@one")
	if got, err := readOpen(open["three"]); err != nil || got != "three\n" {
		t.Errorf("after another snapshot was destroyed: %q, %v", got, err)
	}

	if err := server.Remove(t.Context(), "/srv/s"); err != nil {
		t.Fatal(err)
	}
	if exported := g.run("exportfs", "-s"); strings.Contains(exported, "/srv/s") {
		t.Errorf("still exported: %s", exported)
	}
	g.run("zfs", "destroy", "a/s/child")
	g.unmount("a/s")
	g.mount("a/s") // the client can close its files now
	mustApply(t, server, "/srv/s", want, false)
	// A handle into a snapshot that is not mounted is refused. The refusal must not outlast the next mount.
	_, _ = readOpen(open["three"])
	until(t, time.Minute, func() error {
		if got, err := readNow(at + snapshotDir + "three/f"); err != nil || got != "three\n" {
			return fmt.Errorf("after the share was mounted anew: %q, %v", got, err)
		}
		return nil
	})
	for _, f := range open {
		_ = f.Close()
	}
	g.run("umount", at)
	c.mounts = nil
	if err := server.Remove(t.Context(), "/srv/s"); err != nil {
		t.Fatal(err)
	}
}

// checkPlantedControlDir: where .zfs is an ordinary directory, a client may have made it.
func (g *guest) checkPlantedControlDir() {
	g.run("mkdir", "/srv/s/.zfs")
	mustApply(g.t, g, "/srv/s", exportsOf(shareFSID, rule("w", "10.9.5.0/24", rw)), false)
	if exported := g.run("exportfs", "-s"); strings.Contains(exported, controlDir) {
		g.t.Errorf("a client's directory is exported: %s", exported)
	}
	if err := g.Remove(g.t.Context(), "/srv/s"); err != nil {
		g.t.Fatal(err)
	}
}
