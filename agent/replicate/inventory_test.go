package replicate

import (
	"testing"
	"time"

	"tarn/agent/inventory"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// TestInventoryTellsWhatIsMounted: what somebody else mounts or unmounts is looked at, unless
// it was done here after the listing began.
func TestInventoryTellsWhatIsMounted(t *testing.T) {
	fs := memzfs.New(1, testPool)
	for _, name := range []string{"a", "b"} {
		check(t, fs.Create(t.Context(), testRoot+"/"+name, nil, true))
	}
	check(t, fs.Mount(t.Context(), testRoot+"/a"))
	before := time.Now()
	seen, err := inventory.New(fs, testRoot).Datasets(t.Context(), inventory.Fresh)
	check(t, err)
	if !seen.Named(testRoot+"/a").Mounted || seen.Named(testRoot+"/b").Mounted {
		t.Errorf("mounted are %v", seen.All)
	}
	w := &Worker{s: state{f: facts{ds: &zfs.Dataset{Mounted: true}}, mountedAt: before.Add(-time.Second)}}
	if w.remounted(true, seen.Begun) || !w.remounted(false, seen.Begun) {
		t.Error("what others unmounted is not noticed, or something else is")
	}
	w.mountSeen()
	if w.remounted(false, seen.Begun) {
		t.Error("an older listing counts")
	}
}
