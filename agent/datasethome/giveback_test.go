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

func TestReplicaThatWaitsForItsBarrierIsNotMountedWhenGivenBack(t *testing.T) {
	for name, c := range map[string]struct {
		marks map[string]string
		want  bool
	}{
		"a promoted one":              {map[string]string{naming.MarkRole: inventory.RolePrimary, zfs.PropBarrier: "/tank/ann"}, true},
		"a recovery":                  {map[string]string{naming.MarkRole: inventory.RoleReplica, naming.MarkPlace: "tarn"}, true},
		"a copy that leaves the base": {map[string]string{naming.MarkRole: inventory.RoleReplica}, false},
		"a member":                    {map[string]string{naming.MarkRole: inventory.RoleReplica, naming.MarkPlace: "tarn", naming.MarkTree: "g"}, false},
		"an owner":                    {map[string]string{naming.MarkRole: inventory.RolePrimary, naming.MarkPlace: "tarn"}, false},
	} {
		d := zfs.Dataset{Mountpoint: "/docs", User: map[string]zfs.Property{zfs.PropEnclosure: {Value: "/tank/ann", Source: zfs.SourceLocal}}}
		for mark, value := range c.marks {
			d.User[mark] = zfs.Property{Value: value, Source: zfs.SourceLocal}
		}
		if wouldLetAccountsIn(d) != c.want {
			t.Errorf("%s: %t", name, !c.want)
		}
	}
}
