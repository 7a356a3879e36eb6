package replicate

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tarn/agent/datasethome"
	"tarn/agent/naming"
	"tarn/zfs"
)

// cachedProperties are those that ZED's history_event-zfs-list-cacher.sh writes into zfs-list.cache.
const cachedProperties = "name,mountpoint,canmount,atime,relatime,devices,exec,readonly,setuid,nbmand,encroot,keylocation," +
	"org.openzfs.systemd:requires,org.openzfs.systemd:requires-mounts-for,org.openzfs.systemd:before,org.openzfs.systemd:after," +
	"org.openzfs.systemd:wanted-by,org.openzfs.systemd:required-by,org.openzfs.systemd:nofail,org.openzfs.systemd:ignore"

// hasUnit runs zfs-mount-generator(8) on the host's pool, and reports whether it makes a unit for the dataset.
func (h *testHost) hasUnit(dataset string) bool {
	t, dir, cache := h.c.t, h.c.t.TempDir(), "/etc/zfs/zfs-list.cache"
	list, err := exec.Command("zfs", "list", "-H", "-t", "filesystem", "-r", "-o", cachedProperties, h.pool).Output()
	h.c.must(err)
	h.c.must(os.MkdirAll(cache, 0o755))
	h.c.must(os.WriteFile(filepath.Join(cache, h.pool), list, 0o644))
	defer os.Remove(filepath.Join(cache, h.pool))
	if out, err := exec.Command("/usr/lib/systemd/system-generators/zfs-mount-generator", dir, dir, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	units, _ := filepath.Glob(filepath.Join(dir, "*.mount"))
	for _, unit := range units {
		if text, _ := os.ReadFile(unit); strings.Contains(string(text), "\nWhat="+dataset+"\n") {
			return true
		}
	}
	return false
}

func TestKernelMountUnits(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("needs OpenZFS's generator, and writes to /etc: make suite-kernel-replicate")
	}
	c := newClusterOn(t, onPools, 1)
	a := c.hosts[0]
	name := a.pool + "/data"
	a.foreign(name)
	a.inPlace(name, "")
	a.lease.set(1)
	a.assign(manages(a.active(1), name))
	a.start()
	c.until("writable", func() bool { return a.report().GetWritable() })
	a.kill()
	for _, prop := range []string{zfs.PropSystemdIgnore, naming.MarkIgnoreWas} { // as a released build has left it
		c.must(a.fs.Inherit(t.Context(), name, prop))
	}
	if !a.hasUnit(name) {
		t.Fatal("the generator makes no unit for a dataset with canmount=noauto")
	}
	a.start()
	c.until("the unit is gone", func() bool { return !a.hasUnit(name) })
	a.kill()
	all, _, err := datasethome.PlanLeave(t.Context(), a.fs, a.pool)
	c.must(err)
	_, err = datasethome.GiveBack(t.Context(), a.fs, all)
	if c.must(err); !a.hasUnit(name) {
		t.Error("the dataset has no unit after leaving")
	}
}

func TestMountUnitIsPreventedAndRestored(t *testing.T) {
	for _, own := range []string{"", on, off} {
		c := newCluster(t, 1)
		a := c.hosts[0]
		a.foreign(foreignName)
		if own != "" {
			c.must(a.fs.Set(t.Context(), foreignName, map[string]string{zfs.PropSystemdIgnore: own}))
		}
		a.inPlace(foreignName, "/"+foreignName)
		a.lease.set(1)
		a.assign(manages(a.active(1), foreignName))
		a.start()
		c.until("writable", func() bool { return a.report().GetWritable() })
		a.kill()
		during := a.peek().Local(zfs.PropSystemdIgnore)
		all, _, err := datasethome.PlanLeave(t.Context(), a.fs, a.pool)
		c.must(err)
		_, err = datasethome.GiveBack(t.Context(), a.fs, all)
		if c.must(err); during != on || a.peek().Local(zfs.PropSystemdIgnore) != own {
			t.Errorf("%q became %q, and then %q", own, during, a.peek().Local(zfs.PropSystemdIgnore))
		}
	}
}
