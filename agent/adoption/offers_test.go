package adoption

import (
	"maps"
	"slices"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// planOffers takes the versions of the whole pool.
func planOffers(t *testing.T, q *tarnv1.OfferPlanQuestion, sources []zfs.Dataset, pool map[string][]zfs.Version) *tarnv1.OfferPlan {
	all := slices.Concat(slices.Collect(maps.Values(pool))...)
	plan, err := PlanOffers(q, sources, pool, func(guids []zfs.GUID) (bool, error) {
		return slices.ContainsFunc(all, func(v zfs.Version) bool { return slices.Contains(guids, v.GUID) }), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

func TestOfferIsNotTakenForASiblingOfItsSource(t *testing.T) {
	const template, lastYear, today = 1, 2, 3
	sources := []zfs.Dataset{{Name: "tank/k/a"}, {Name: "tank/k/b"}}
	for _, c := range []struct {
		offer string
		ofB   zfs.GUID
	}{{"box/old-b", today}, {"box/k/b", template}} {
		q := &tarnv1.OfferPlanQuestion{Offers: []*tarnv1.Offer{{FormerDataset: c.offer, Guids: []uint64{today, lastYear, template}}}}
		plan := planOffers(t, q, sources, map[string][]zfs.Version{"tank/k/a": {{GUID: template}}, "tank/k/b": {{GUID: c.ofB}}})
		if !maps.Equal(plan.GetContinued(), map[string]string{"tank/k/b": c.offer}) {
			t.Errorf("%s: %v", c.offer, plan)
		}
	}
}

// The name of the offer of tank/x/a ends with that of tank/a, too.
func TestTopLevelDatasetLeavesTheOfferOfItsNamesake(t *testing.T) {
	const template = 1
	q := &tarnv1.OfferPlanQuestion{Offers: []*tarnv1.Offer{{FormerDataset: "box/x/a", Guids: []uint64{3, 2, template}}}}
	pool := map[string][]zfs.Version{"tank/a": {{GUID: template}}, "tank/x/a": {{GUID: template}, {GUID: 2}}}
	if plan := planOffers(t, q, []zfs.Dataset{{Name: "tank/a"}}, pool); len(plan.GetContinued()) > 0 {
		t.Error("alone:", plan)
	}
	plan := planOffers(t, q, []zfs.Dataset{{Name: "tank/a"}, {Name: "tank/x/a"}}, pool)
	if !maps.Equal(plan.GetContinued(), map[string]string{"tank/x/a": "box/x/a"}) {
		t.Error("together:", plan)
	}
}
