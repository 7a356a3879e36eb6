package replicate

import (
	"slices"
	"testing"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestSealOfTheActiveReplicaBecomesAState(t *testing.T) {
	everywhere(t, func(t *testing.T, on maker) {
		c, a, b := pairOn(t, on)
		c.until("in sync", inSync(a, b))
		a.kill()
		a.write("sealed\n")
		seal := a.dataset() + "@" + naming.DivergentPrefix + "1"
		c.must(a.fs.Snapshot(t.Context(), seal))
		c.must(a.fs.Hold(t.Context(), naming.HoldDivergent, seal))
		found, err := a.fs.Named(t.Context(), seal)
		c.must(err)
		a.want.Lineage = []*tarnv1.LineageEntry{{Epoch: 1, OwnerReplicaId: a.replica}}
		a.start()
		c.until("the seal is a state", func() bool {
			all, _ := a.fs.Versions(t.Context(), a.dataset())
			return slices.ContainsFunc(all, func(v zfs.Version) bool { return v.GUID == found[0].GUID && naming.IsReplication(v.Name) })
		})
		c.until("the copy follows", inSync(a, b))
	})
}
