package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// TestRollingUpgrade replaces the last release by this build, one node at a time. After each node the
// copies still follow. Promotions work between an old and a new agent, and with both command lines.
func TestRollingUpgrade(t *testing.T) {
	if os.Getenv("TARN_E2E") == "" {
		t.Skip("skipped: takes minutes; run make suite-e2e")
	}
	old, installed := buildCommit(t, testenv.LastRelease), filepath.Join(t.TempDir(), "tarn")
	if err := os.Symlink(old, installed); err != nil {
		t.Fatal(err)
	}
	c := released(t, t.TempDir(), installed, dev.Options{Servers: 3})
	c.cli = old
	c.stock()
	c.check(os.Remove(installed), os.Symlink(suite.binary, installed))
	for _, n := range c.Nodes() {
		if n.Kind == dev.Control {
			c.keepsCommandVersion()
		}
		c.check(c.Terminate(t.Context(), n.Name), c.Start(n.Name), c.Ready(t.Context()))
		c.movesThereAndBack("after-" + n.Name)
		c.cli = map[string]string{"": old}[c.cli] // the other one
	}
	c.cli = ""
	c.reachesVersion(raftfsm.CommandVersion)
	c.hasWhatWasStored(c.divergentCopy())
	c.hasWhatVersion8Stored()
	c.hasWhatVersion9Stored()
	c.hasWhatVersion10Stored()
	c.hasWhatVersion11Stored()
}

func (c *cluster) commandVersion(ctx context.Context) uint32 {
	status, _ := c.api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{})
	return status.GetCommandVersion()
}

func (c *cluster) reachesVersion(want uint32) {
	c.t.Helper()
	c.eventually(time.Minute, fmt.Sprint("command version ", want), func(ctx context.Context) error {
		if version := c.commandVersion(ctx); version != want {
			return fmt.Errorf("it is %d", version)
		}
		return nil
	})
}

// keepsCommandVersion is called while a node of the last release runs, which a newer command would halt.
func (c *cluster) keepsCommandVersion() {
	c.t.Helper()
	if version := c.commandVersion(c.t.Context()); version != raftfsm.OldestVersion {
		c.t.Errorf("the command version is %d, want %d", version, raftfsm.OldestVersion)
	}
}

// movesThereAndBack writes to a share, a dataset in place and a member of a group, on each host in turn.
// The planned promotions have to carry every write.
func (c *cluster) movesThereAndBack(file string) {
	c.t.Helper()
	for _, move := range []struct{ from, to, host string }{{"az1", "az2", "agent2"}, {"az2", "az1", "agent1"}} {
		for _, share := range []string{"web", "home", "users/ann"} {
			c.replicaAt(shareID(c, share), move.from, func(r *tarnv1.Replica) error {
				if err := isWritable(r); err != nil {
					return err
				}
				// This fails while an agent that has just started is still known by its last report.
				return os.WriteFile(filepath.Join(r.GetObserved().GetMountpoint(), file+move.from), []byte(file), 0o644)
			})
			c.replicaAt(shareID(c, share), move.to, isInSync)
		}
		c.must("replica", "promote", "web/"+move.to, "--wait")
		c.must("replica", "promote", "home/"+move.to, "--wait")
		c.must("group", "promote", "users", "--to", move.host, "--wait")
		for _, share := range []string{"web", "home", "users/ann"} {
			c.replicaAt(shareID(c, share), move.to, isWritable)
			c.hasFiles(share, file+move.from)
		}
	}
}

// TestRecordRelease writes the archive that TestReleased opens, by running the build of a commit.
func TestRecordRelease(t *testing.T) {
	if suite.record == "" {
		t.Skip("makes test data: -record COMMIT runs it")
	}
	old := buildCommit(t, suite.record)
	c := released(t, madeIn, old, dev.Options{Servers: 1, Port: 17430}) // not the ports of a running tarn dev
	c.cli = old
	c.stock()
	t.Log("the divergent copy is", c.divergentCopy())
	c.must("operator", "snapshot", "save", filepath.Join(madeIn, "backup"))
	c.check(c.TerminateAll(t.Context()))
	c.keepBackupSecret()
	archive := filepath.Join("released", suite.record+".tar.gz")
	const withoutReserves = "--exclude=nodes/*/reserve" // megabytes of random bytes, which the daemons write again
	pack := exec.Command("tar", "-czf", archive, "--hard-dereference", withoutReserves, "-C", madeIn, "nodes", "config", "dev.json", "backup", backupSecret)
	if out, err := pack.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// buildCommit builds tarn from the repository's history.
func buildCommit(t *testing.T, commit string) string {
	t.Helper()
	testenv.Require(t, "the commit "+commit, exec.Command("git", "cat-file", "-e", commit).Run())
	dir := t.TempDir()
	build := exec.Command("bash", "-euo", "pipefail", "-c", `git -C ../.. archive "$0" | tar -x -C "$1"; go build -C "$1" -o tarn ./cmd/tarn`, commit, dir)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v: %s", commit, err, out)
	}
	return filepath.Join(dir, "tarn")
}

// released starts a cluster with two hosts and an off-site host, whose nodes run the given program.
func released(t *testing.T, dir, binary string, o dev.Options) *cluster {
	t.Helper()
	o.Agents, o.Zones, o.NFS3, o.Pace = 3, 2, true, 2
	processes, err := dev.Create(dir, binary, o)
	if err != nil {
		t.Fatal(err)
	}
	makeOffsite(t, processes)
	return run(t, processes)
}

// stock gives a new cluster everything that hasWhatWasStored and the checks of the later versions look for.
func (c *cluster) stock() {
	c.t.Helper()
	c.offline(func(one, two *dirzfs.Host, pools [2]string) {
		c.makeForeign(two, pools[1]+"/photos")
		// The root of the tree is a container, since mounts of this storage do not nest.
		c.check(one.Create(c.t.Context(), pools[0]+"/users", map[string]string{zfs.PropCanMount: "off"}, false))
		for _, name := range []string{"home", "system", "users/ann", "users/bob"} {
			c.makeForeign(one, pools[0]+"/"+name)
		}
	})
	for _, command := range []string{
		"share-type create gold --replication-type readable --rpo 10s --snapshots",
		"share create web --type gold --size 1 --zone az1 --metadata team=blue --wait",
		"share create alone --type gold --size 2 --zone az1 --wait",
		"replica create web --zone az2 --wait",
		"access allow web 127.0.0.0/8 --wait",
		"snapshot create web --name before --wait",
		"user create dave --role reader --token-file " + filepath.Join(c.t.TempDir(), "dave"),
		"replicate " + c.firstPool(0) + "/home --from agent1 --to agent2",
		"replicate -r " + c.firstPool(0) + "/users --from agent1 --to agent2",
		"notify add http://" + c.receiver() + "/hook --name chat",
	} {
		c.must(strings.Fields(command)...)
	}
	c.writeInto(c.replicaAt(shareID(c, "alone"), "az1", isWritable).GetObserved().GetMountpoint(), "alone.txt")
	web := c.replicaAt(shareID(c, "web"), "az1", isWritable).GetObserved().GetMountpoint()
	c.check(os.Mkdir(filepath.Join(web, "docs"), 0o755))
	for _, name := range []string{"first", "second", "third", "fourth"} {
		c.writeInto(web, "docs/"+name+".txt")
	}
	c.must("replica", "promote", "web/az2", "--wait")
	c.diverge()
	c.stockCopies()
	c.stockBackup()
	c.must("host", "evacuate", offsiteHost, "--yes") // each other host has a share that cannot move
}

// diverge writes to the share web on agent2 while that cannot send, and forces the share back to agent1.
func (c *cluster) diverge() {
	c.t.Helper()
	ctx, web := c.t.Context(), shareID(c, "web")
	c.replicaAt(web, "az1", isInSync)
	there := c.replicaAt(web, "az2", isWritable).GetObserved().GetMountpoint()
	c.check(c.Kill(ctx, "agent2"))
	c.writeInto(there, "divergent.txt")
	c.must("replica", "promote", "web/az1", "--force", "--reason", "its host is dead", "--wait")
	c.check(c.Start("agent2"), c.Ready(ctx))
	c.divergentCopy()
	for _, share := range []string{"web", "home", "users/ann", "users/bob"} {
		c.replicaAt(shareID(c, share), "az2", isInSync)
	}
}

// divergentCopy waits for the divergent copy of the share web, and returns its GUID.
func (c *cluster) divergentCopy() (guid string) {
	c.t.Helper()
	c.eventually(time.Minute, "a divergent copy", func(context.Context) error {
		if guid = strings.TrimSpace(c.must("-q", "replica", "divergent", "list", "web")); guid == "" {
			return errors.New("none is listed")
		}
		return nil
	})
	return guid
}

// receiver returns the address of the cluster's webhook: the NFS port of its first node, which serves no NFS.
func (c *cluster) receiver() string {
	return net.JoinHostPort(c.Nodes()[0].IP, fmt.Sprint(c.Nodes()[0].Port+3))
}

// hasWhatVersion8Stored uses the dataset in place, the group and the receiver of notifications.
func (c *cluster) hasWhatVersion8Stored() {
	c.t.Helper()
	for _, share := range []string{"home", "users/ann", "users/bob"} {
		for zone, wanted := range map[string]func(*tarnv1.Replica) error{"az1": isWritable, "az2": isInSync} {
			if r := c.replicaAt(shareID(c, share), zone, wanted); r.GetDataset() != r.GetPool()+"/"+share {
				c.t.Errorf("%s in %s is the dataset %q", share, zone, r.GetDataset())
			}
		}
		c.hasFiles(share, "monday", "tuesday")
	}
	c.movesThereAndBack("opened")

	listener, err := net.Listen("tcp", c.receiver())
	c.check(err)
	told := make(chan string, 100)
	hook := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		told <- r.URL.Path
	})}
	go func() { _ = hook.Serve(listener) }()
	defer hook.Close()
	if out := c.must("notify", "test", "chat"); len(told) == 0 || <-told != "/hook" {
		c.t.Errorf("the webhook was not called: %s", out)
	}
}
