package gluster

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"tarn/agent/mirror"
	"tarn/zfs"
)

var (
	boot     = flag.Int("boot", -1, "number of this boot of the machine of TestBetweenPowerCuts, from 0")
	lastBoot = flag.Bool("last", false, "end TestBetweenPowerCuts without a power cut")
	unsynced = flag.Bool("unsynced", false, "leave the bricks at sync=standard, with which TestBetweenPowerCuts has to fail")
)

// disk returns a disk of the machine: first those of the pools, then that of the ledger. Their names change from boot to boot.
func (c *cluster) disk(n int) string {
	out, err := exec.Command("sh", "-c", fmt.Sprint("grep -lx ", n+1, " /sys/block/nvme*/nsid")).Output()
	c.must(err)
	return "/dev/" + filepath.Base(filepath.Dir(string(out)))
}

// One boot of a machine that has three hosts with a pool each; test/servers.TestWritablePowerCuts runs it. It checks what was
// acknowledged before the last cut, changes more, and cuts the power. Before every second cut one host is away, and afterwards
// that one starts first, with one other.
func TestBetweenPowerCuts(t *testing.T) {
	if *boot < 0 || os.Getenv("TARN_VM") == "" {
		t.Skip("resets the machine: make suite-servers-writable")
	}
	c, l := newCluster(t, slots), &ledger{}
	c.usePools()
	disk, err := os.OpenFile(c.disk(slots), os.O_RDWR|os.O_SYNC, 0)
	if c.must(err); *boot > 0 {
		c.must(json.NewDecoder(disk).Decode(l))
	}
	wasAway := *boot > 0 && *boot%2 == 0
	if wasAway {
		c.kill(c.hosts[*boot%slots])
	}
	c.change(2, c.hosts[0].as(complete), c.hosts[1].as(complete), c.hosts[2].as(complete))
	if away := c.hosts[(*boot+slots-1)%slots]; wasAway && !away.waitsForTheThird() {
		c.verify(l, away)
	}
	c.startAll()
	if c.settle(l); t.Failed() || *lastBoot {
		return
	}
	l.Files = l.Files[max(0, len(l.Files)-6):] // the others are changed no more
	c.connected()
	c.must(exec.Command("zpool", "sync").Run())
	c.work(l, uint64(*boot))
	if c.progress(l, 8, time.Hour); *boot%2 == 1 {
		c.kill(c.hosts[*boot%slots])
	}
	if c.progress(l, 12, time.Hour); !t.Failed() {
		c.cutPower(l, disk)
	}
}

// usePools puts each brick on a pool of its own, as the agent does. No transaction group is written in time, so a change survives
// only by the intent log.
func (c *cluster) usePools() {
	c.must(os.WriteFile("/sys/module/zfs/parameters/zfs_txg_timeout", []byte("3600"), 0))
	c.want.ShareId = "11111111-1111-4111-8111-111111111111"
	for i, h := range c.hosts {
		pool, script := fmt.Sprint("pool", i), `zpool import -d "$1" "$0"`
		if *boot == 0 {
			script = `zpool create "$0" "$1" && zfs create -o xattr=sa -o acltype=posix "$0/replica"`
		}
		// ZFS would partition a whole disk, and wait for udev. A loop device also adds a cache that the cut empties.
		if out, err := exec.Command("sh", "-c", `modprobe loop && losetup "$1" "$2" && `+script, pool, fmt.Sprint("/dev/loop", i), c.disk(i)).CombinedOutput(); err != nil {
			c.t.Fatalf("%s: %v: %s", script, err, out)
		}
		h.id, h.mount, h.established = fmt.Sprint("22222222-2222-4222-8222-22222222222", i), "/"+pool+"/replica", *boot > 0
		if *boot > 0 || *unsynced {
			continue
		}
		storage, err := zfs.New(zfs.Config{Pools: []string{pool}, Logger: h.engine.config.Logger})
		c.must(err)
		if logs, err := mirror.MakeDurable(c.ctx, storage, pool+"/replica"); !logs || err != nil {
			c.t.Fatalf("the pool logs attributes: %t, %v", logs, err)
		}
	}
}

// cutPower saves the ledger, and resets the machine without a sync while the clients' calls are under way.
func (c *cluster) cutPower(l *ledger, disk *os.File) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Println("the power is cut after", l.Done, "changes")
	text, err := json.Marshal(l)
	c.must(err)
	_, err = disk.WriteAt(text, 0)
	c.must(err)
	c.t.Fatal("the machine still runs:", os.WriteFile("/proc/sysrq-trigger", []byte("b"), 0))
}
