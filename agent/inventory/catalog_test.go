package inventory

import (
	"math/rand/v2"
	"slices"
	"testing"

	"tarn/zfs"
)

// TestLateListings has one party take snapshots, one destroy them and list afterwards, and
// others list. Listings arrive at any time, and never bring back or hide a snapshot.
func TestLateListings(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var c Catalog
		var storage zfs.History
		var late []func()
		for step := range zfs.GUID(100) {
			before := c.Versions()
			kept := slices.Clone(before)
			switch n := random.IntN(4); {
			case n == 0:
				storage = append(storage, zfs.Version{Kind: zfs.KindSnapshot, GUID: step + 1})
				c.Add(Now(), storage.Newest())
			case n == 1 && len(storage) > 2:
				storage = storage[1:]
				c.Put(Now(), slices.Clone(storage))
			case n == 2 && len(late) > 0:
				late[random.IntN(len(late))]()
			default:
				asked, list := Now(), slices.Clone(storage)
				late = append(late, func() { c.Put(asked, list) })
			}
			if got := c.Versions(); !slices.Equal(got, storage) || !slices.Equal(before, kept) {
				t.Fatalf("seed %d, step %d: has %v, the storage %v", seed, step, got.GUIDs(), storage.GUIDs())
			}
		}
	}
}

func TestListingOvertakesALookup(t *testing.T) {
	v := zfs.Version{Kind: zfs.KindSnapshot, GUID: 1}
	var c Catalog
	asked := Now()
	c.Put(Now(), nil)
	if c.Add(asked, v); len(c.Versions()) != 0 {
		t.Error("a snapshot is back that was destroyed after its lookup")
	}
	c.Put(Now(), zfs.History{v})
	if c.Add(Now(), v); len(c.Versions()) != 1 {
		t.Error("a snapshot is there twice")
	}
}
