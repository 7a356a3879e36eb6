package offsite

import (
	"reflect"
	"testing"

	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func TestOfferedTreeIsGivenBackAsItWas(t *testing.T) {
	ctx, pool := t.Context(), memzfs.New(1, "tank")
	l := Local{Engine: pool, Roots: []string{"tank/tarn"}}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(pool.Create(ctx, "tank/pulled", map[string]string{zfs.PropMountpoint: "/srv/old"}, false))
	must(pool.Create(ctx, "tank/pulled/a", map[string]string{zfs.PropReadOnly: "on"}, false))
	must(pool.Create(ctx, "tank/pulled/b", nil, false))
	must(pool.Create(ctx, "tank/pulled-too", nil, false))
	must(pool.Snapshot(ctx, "tank/pulled@1", "tank/pulled/a@1", "tank/pulled/b@1", "tank/pulled-too@1"))
	state := func() (all [][]any) {
		list, err := pool.Datasets(ctx, "tank/pulled")
		must(err)
		for _, d := range list {
			all = append(all, []any{d.Name, d.Mountpoint, d.Mounted, d.ReadOnly, d.CanMount, len(d.User)})
		}
		return all
	}
	before := state()
	for _, top := range []string{"tank/pulled", "tank/pulled-too"} {
		plan, err := l.PlanTake(ctx, top, "tank/tarn", true)
		must(err)
		for _, taking := range plan {
			must(l.Take(ctx, taking))
		}
	}
	offers, err := l.OfferedFrom(ctx, "tank/pulled")
	must(err)
	must(pool.Rename(ctx, offers[0].Name, "tank/pulled")) // as far as an interrupted call has come
	offers, err = l.OfferedFrom(ctx, "tank/pulled")
	must(err)
	for _, d := range offers {
		must(l.GiveBack(ctx, d))
	}
	if after := state(); !reflect.DeepEqual(after, before) {
		t.Errorf("the tree is %v, and was %v", after, before)
	}
	if left, err := l.Offered(ctx); err != nil || len(left) != 1 {
		t.Errorf("still offered: %v, %v", left, err)
	}
	if left, err := (Local{Engine: pool}).OfferedOn(ctx, "tank"); err != nil || len(left) != 1 || FormerName(left[0]) != "tank/pulled-too" {
		t.Errorf("a host that leaves finds %v, %v", left, err)
	}
}
