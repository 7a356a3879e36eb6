package datasethome

import (
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

func TestCopyThatLacksItsBarrierIsNotMountedWhenGivenBack(t *testing.T) {
	for name, c := range map[string]struct {
		barrier zfs.Property
		mounted bool
		want    bool
	}{
		"an open source":           {},
		"a closed one":             {barrier: zfs.Property{Value: "/tank/ann", Source: zfs.SourceLocal}, want: true},
		"a member of its tree":     {barrier: zfs.Property{Value: "/tank/ann", Source: zfs.SourceInherited}, want: true},
		"a host that lets them in": {barrier: zfs.Property{Value: "/tank/ann", Source: zfs.SourceLocal}, mounted: true},
	} {
		d := zfs.Dataset{Mountpoint: "/docs", Mounted: c.mounted, User: map[string]zfs.Property{
			naming.MarkRole: {Value: inventory.RoleReplica, Source: zfs.SourceLocal}, zfs.PropBarrier: c.barrier,
		}}
		if wouldLetAccountsIn(d) != c.want {
			t.Errorf("%s: %t", name, !c.want)
		}
	}
}

func TestOnlyTheNoteOfABarrierKeepsADatasetUnmounted(t *testing.T) {
	for note, want := range map[string]bool{zfs.PropBarrier: true, zfs.PropEnclosure: false} {
		for _, role := range []string{inventory.RolePrimary, inventory.RoleReplica} {
			d := zfs.Dataset{Mountpoint: "/docs", User: map[string]zfs.Property{
				note: {Value: "/tank/ann", Source: zfs.SourceLocal}, naming.MarkRole: {Value: role, Source: zfs.SourceLocal},
			}}
			if wouldLetAccountsIn(d) != want {
				t.Errorf("%s with %s: %t", role, note, !want)
			}
		}
	}
}
