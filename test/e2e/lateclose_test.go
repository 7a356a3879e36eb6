package e2e

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// closesLate opens a file in the directory $1, kills its agent with the command that follows, and closes the file a
// moment after the fence.
const closesLate = `dir=$1; shift; : >"$dir/open"; exec 3<"$dir/open"; "$@" 3<&-
while grep -q " $dir " /proc/self/mounts; do sleep 0.05; done; sleep 0.4`

// zfs-fuse hangs if the last file of a detached mount is closed after the dead-man has ended.
func TestFileIsClosedAfterTheFence(t *testing.T) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		requireAllOfRoot(t, "needs root, and /dev/fuse for zfs-fuse")
	}
	c := start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2, Storage: "zfs"})
	c.must("share-type", "create", "gold", "--replication-type", "readable")
	id := strings.TrimSpace(c.must("-q", "share", "create", "home", "--type", "gold", "--size", "1", "--zone", "az1", "--wait"))
	c.must("replica", "create", id, "--zone", "az2", "--wait")
	dir := c.replicaAt(id, "az1", func(*tarnv1.Replica) error { return nil }).GetObserved().GetMountpoint()

	c.on("agent1", "sh", "-ec", closesLate, "sh", dir, suite.binary, "dev", "kill", "agent1", "--state", c.Dir())
	c.startNodes([]string{"agent1"})
	c.eventually(time.Minute, "the share is mounted again", func(ctx context.Context) error {
		return c.Command("agent1", exec.CommandContext(ctx, "test", "-e", dir+"/open"))
	})
}
