package adoption

import (
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs/memzfs"
)

func TestMountsAtBoot(t *testing.T) {
	const fstab = "# tank/old /old zfs defaults\ntank/a /a zfs defaults 0 0\r\ntank/b /b zfs ro,noauto 0 0\ntank/c\\040d /c zfs\n\n"
	for dataset, want := range map[string]bool{"tank/a": true, "tank/b": false, "tank/c d": true, "tank/old": false, "tank": false} {
		if got := mountsAtBoot(fstab, dataset); got != want {
			t.Errorf("%s: %v", dataset, got)
		}
	}
}

func TestDatasetThatWasRenamedDuringItsAdoptionCanBeAdoptedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		from, assigned string
		adoptable      bool
	}{
		"the first adoption has ended":     {"tank/old", "", true},
		"the first adoption runs":          {"tank/old", "tank/old", false},
		"another agent may be adopting it": {"tank/new", "", false},
	} {
		pool := memzfs.New(1, "tank")
		marks := map[string]string{naming.MarkShare: "s1", naming.MarkReplica: "r1", naming.MarkFrom: c.from}
		if err := pool.Create(t.Context(), "tank/new", marks, false); err != nil {
			t.Fatal(err)
		}
		found, err := Look(t.Context(), pool, "tank/tarn", "tank/new", func(string) string { return c.assigned })
		if err != nil {
			t.Fatal(err)
		}
		terms := Terms{Base: "tank/tarn", Replica: "r2", InPlace: true, InTree: true, Member: true}
		if obstacle := terms.Check(found); (obstacle == "") != c.adoptable {
			t.Errorf("%s: the obstacle is %q", name, obstacle)
		}
	}
}

func TestOrphanThatLacksAnAccessPropertyIsNotServed(t *testing.T) {
	for name, c := range map[string]struct {
		role, mark           string
		secondary, adoptable bool
	}{
		"as the active replica":        {inventory.RoleReplica, "acltype=posix", false, false},
		"after a promotion was begun":  {inventory.RoleFenced, "acltype=posix", false, false},
		"as a copy":                    {inventory.RoleReplica, "acltype=posix", true, true},
		"it has been served like that": {inventory.RolePrimary, "acltype=posix", false, true},
		"only its storage differs":     {inventory.RoleReplica, "compression=lz4", false, true},
	} {
		pool, dataset := memzfs.New(1, "tank"), "tank/tarn/r1"
		marks := map[string]string{naming.MarkShare: "s1", naming.MarkReplica: "r1", naming.MarkRole: c.role, properties.Mark: c.mark}
		if err := pool.Create(t.Context(), dataset, marks, true); err != nil {
			t.Fatal(err)
		}
		obstacle := func() Obstacle {
			found, err := Look(t.Context(), pool, "tank/tarn", dataset, nil)
			if err != nil {
				t.Fatal(err)
			}
			return Terms{Base: "tank/tarn", Replica: "r2", TakesOrphan: true, Secondary: c.secondary}.Check(found)
		}
		if got := obstacle(); (got == "") != c.adoptable {
			t.Errorf("%s: the obstacle is %q", name, got)
		}
		if err := pool.Inherit(t.Context(), dataset, properties.Mark); err != nil || obstacle() != "" {
			t.Errorf("%s: after the advice the obstacle is %q: %v", name, obstacle(), err)
		}
	}
}
