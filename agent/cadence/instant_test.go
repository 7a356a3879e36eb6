package cadence

import (
	"testing"
	"time"

	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func TestIdleTreeGetsARoundForEachShape(t *testing.T) {
	rig(t, 2, func(c *Cadence, fs *memzfs.Host, names []string) {
		root, member := track(names[0], time.Second), track(names[1], time.Second)
		root.Group, root.OneInstant, member.Group, member.OneInstant, member.Member = "g", true, "g", true, "m"
		root.Share, member.Share = "root", "member"
		round := func(want asof.Shape) uint64 {
			<-time.After(5 * time.Second) // the clock of the bubble
			_, versions, _ := fs.Peek(root.Dataset)
			id := naming.Round(zfs.History(versions).Newest().Name, root.Share)
			if naming.ShapeOf(id) != want.Digest() {
				t.Errorf("round %d is not of %v", id, want)
			}
			return id
		}
		c.Set(root)
		c.Set(member)
		whole := asof.Shape{"root": "", "member": "m"}
		if first := round(whole); round(whole) != first {
			t.Error("an unchanged tree gets new rounds")
		}
		member.Member = "renamed"
		c.Set(member)
		round(asof.Shape{"root": "", "member": "renamed"})
		c.Remove(member.Replica)
		round(asof.Shape{"root": ""})
	})
}
