package inplace

import (
	"testing"

	"tarn/agent/properties"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func TestQuotasOfAContainer(t *testing.T) {
	ctx, e := t.Context(), memzfs.New(1, "tank")
	s, err := Open(Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{"tank/tarn": "/tank/tarn"}, NoPaths: true})
	must(t, err, e.Set(ctx, "tank", map[string]string{"quota": "1000"}))
	for name, canMount := range map[string]string{"tank/dept": "off", "tank/other": "off", "tank/files": "on"} {
		must(t, e.Create(ctx, name, map[string]string{"canmount": canMount, "mountpoint": "/" + name, "quota": "1000"}, false))
	}
	must(t, s.Claim(ctx, Place{Replica: "1", Dataset: "tank/dept/ann", Tree: "t"}), s.Claim(ctx, Place{Replica: "2", Dataset: "tank/files/bob", Tree: "t"}))
	check := func(op Op, dataset, inForce, marked string) {
		t.Helper()
		must(t, s.Do(ctx, op, Place{Dataset: dataset, Tree: "t", Properties: "quota=2000,reservation=10"}))
		d, err := e.Dataset(ctx, dataset)
		if err != nil || properties.InForce(d).String() != inForce || properties.Marked(d) != marked {
			t.Errorf("after %s %s has %s, and records %s: %v", op, dataset, properties.InForce(d), properties.Marked(d), err)
		}
	}
	check(LiftQuotas, "tank/dept", properties.NoQuotas, "quota=2000,reservation=10")
	check(SetQuotas, "tank/dept", "quota=2000,reservation=10", properties.NoQuotas)
	for _, foreign := range []string{"tank", "tank/other", "tank/files"} {
		check(LiftQuotas, foreign, zfs.PropQuota+"=1000", properties.NoQuotas)
	}
}
