package recovery_test

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestPlanNamesNewerCopies(t *testing.T) {
	s, req := newSite(t), ask("data", 0)
	s.labelled, s.offsite = true, true
	s.disk = []dataset{{name: "data", states: []int{1, 5}}, {name: "data/a", states: []int{2}}}
	items, _, err := s.plan(req)
	if err != nil {
		t.Fatal(err)
	}
	other := &tarnv1.Host{Id: "box2", Name: "box2", Offsite: true, Pools: []*tarnv1.Pool{{Name: "tank"}, {Name: "empty"}}}
	for unknown, listed := range []*tarnv1.CopiesAnswer{{}, {AbsentPools: []string{"tank"}}, nil} {
		if got := items[0].NewerOn(other, listed); len(got) != unknown {
			t.Errorf("an off-site host without a recorded copy answers %v, and the plan names %v", listed, got)
		}
	}
	for _, c := range []struct {
		has   dataset
		newer bool
	}{
		{dataset{name: "data", states: []int{5}}, false},
		{dataset{name: "data", states: []int{6}}, true},
		{dataset{name: "data/a", states: []int{3}}, true},
		{dataset{name: "data/new", states: []int{6}}, true},
		{dataset{name: "data/old", states: []int{4}}, false},
		{dataset{name: "data/a", states: []int{6}, destroyed: 7}, false},
	} {
		got := items[0].NewerOn(other, &tarnv1.CopiesAnswer{Copies: []*tarnv1.StoredCopy{c.has.stored(req, true)}})
		if named := len(got) == 1 && got[0].GetNewestAt().GetSeconds() == hour(c.has.states[0]).GetSeconds(); named != c.newer {
			t.Errorf("%+v: got %v", c.has, got)
		}
	}
}
