package replicate

import (
	"os"
	"path/filepath"
	"testing"

	"tarn/agent/inplace"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestClientsWaitUntilTheShareHasMoved(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	mountpoint := a.report().GetMountpoint()
	waits := func() bool { return a.exports.waits(mountpoint) }
	a.lease.set(0)
	c.until("without a lease it is unmounted, and clients wait", func() bool { return waits() && a.report().GetMountpoint() == "" })
	a.lease.set(1)
	c.until("it is served again", func() bool { return !waits() && a.report().GetWritable() })

	base := c.demote(a, b, 1)
	if !waits() {
		t.Error("clients get an error while the promotion may yet be cancelled")
	}
	c.activate(b, a, 2, base)
	c.until("clients no longer wait", func() bool { return !waits() })
}

// The helper refuses a path that the replica no longer has.
func TestCopyWithASuspendedExportGetsAnotherPath(t *testing.T) {
	c, a, b := pairInPlace(t, inMemory)
	c.until("the copy is mounted", func() bool { return b.report().GetMountpoint() == b.path })
	b.exports.mu.Lock()
	b.exports.paths = b.places.(*inplace.Store).Paths
	b.exports.mu.Unlock()
	b.path = "/tank/other"
	moved := b.secondary(1, a)
	moved.Exports.Rules = nil // so no Apply replaces the former export
	b.assign(moved)
	c.until("it has moved", func() bool { return b.report().GetMountpoint() == b.path })
	head := b.report().GetHeadGuid()
	a.write("moved\n")
	c.until("it follows", func() bool { return b.report().GetHeadGuid() != head })
	if err := b.report().GetError(); err != nil {
		t.Error(err)
	}
}

func TestOwnKeyLocationUnlocksAfterABoot(t *testing.T) {
	c, a, _ := safe(t)
	own := filepath.Join(t.TempDir(), "key")
	a.kill()
	c.must(os.Rename(a.keys.Path(c.share), own))
	c.must(a.mem.Set(t.Context(), a.dataset(), map[string]string{zfs.PropKeyLocation: "file://" + own}))
	a.mem.UnloadKeys()
	a.start()
	c.until("served", func() bool { return a.report().GetWritable() && a.report().GetError() == nil })
}

func TestKeyThatIsLoadedByHandIsNoticed(t *testing.T) {
	c, a, _ := safe(t)
	typed := filepath.Join(t.TempDir(), "key")
	a.kill()
	c.must(os.Rename(a.keys.Path(c.share), typed))
	a.mem.UnloadKeys()
	a.start()
	c.until("locked", func() bool { return a.report().GetKeyState() == tarnv1.KeyState_KEY_STATE_MISSING })
	c.must(a.mem.LoadKey(t.Context(), a.dataset(), typed))
	c.until("served", func() bool { return a.report().GetWritable() })
}
