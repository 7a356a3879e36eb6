package datasethome

import (
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
	"tarn/zfs/memzfs"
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

func TestCopyThatLacksAnAccessPropertyKeepsItsNoteAndStaysUnmounted(t *testing.T) {
	for role, lacks := range map[string]bool{inventory.RoleReplica: true, inventory.RolePrimary: false} {
		pool := memzfs.New(1, "tank")
		for _, d := range [][2]string{{"tank/a", "acltype=posix"}, {"tank/a/member", "compression=lz4"}, {"tank/ab", "compression=lz4"}} {
			marks := map[string]string{naming.MarkReplica: "r", naming.MarkRole: role, properties.Mark: d[1], zfs.PropCanMount: noauto}
			if err := pool.Create(t.Context(), d[0], marks, false); err != nil {
				t.Fatal(err)
			}
		}
		all, _, err := PlanLeave(t.Context(), pool, "tank")
		if err == nil {
			_, err = GiveBack(t.Context(), pool, all)
		}
		if err != nil || len(all) != 3 {
			t.Fatal(err, all)
		}
		for _, l := range all {
			d, err := pool.Dataset(t.Context(), l.Name)
			closed, noted := lacks && l.Name != "tank/ab", lacks && l.Name == "tank/a"
			if err != nil || l.Closed != closed || d.Mounted == closed || (d.CanMount == noauto) != closed || lacksProperties(d) != noted {
				t.Errorf("%s: closed %t, %+v, %v", role, l.Closed, d, err)
			}
		}
	}
}

func TestOnlyCopiesBelowALackingDatasetAreClosed(t *testing.T) {
	lacking := func(replica string, mounted bool) zfs.Dataset {
		return zfs.Dataset{Name: "tank/a", Mounted: mounted, User: map[string]zfs.Property{
			naming.MarkReplica: {Value: replica, Source: zfs.SourceLocal}, properties.Mark: {Value: "acltype=posix", Source: zfs.SourceLocal},
		}}
	}
	for name, c := range map[string]struct {
		above          zfs.Dataset
		active, closed bool
	}{
		"an earlier attempt has given it back": {lacking("", false), false, true},
		"it is about to be unmounted":          {lacking("r", true), false, true},
		"a person has mounted it since":        {lacking("", true), false, false},
		"the one below is active":              {lacking("r", false), true, false},
	} {
		all := []Leaving{{Dataset: zfs.Dataset{Name: "tank/a/member"}, Active: c.active}}
		if markClosed(all, []zfs.Dataset{c.above}); all[0].Closed != c.closed {
			t.Errorf("%s: closed is %t", name, !c.closed)
		}
	}
}
