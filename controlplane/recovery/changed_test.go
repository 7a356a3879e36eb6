package recovery_test

import (
	"slices"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestPlanNamesMembersThatChangedAfterItsMoment(t *testing.T) {
	s := newSite(t)
	s.disk, s.labelled, s.offsite = []dataset{{name: "data", states: []int{5}}, {name: "data/a", states: []int{5}}}, true, true
	for changed, want := range map[int][]string{4: nil, 6: {"data/a", "data/gone"}} {
		s.edit = func(c *tarnv1.StoredCopy) {
			at := hour(changed).GetSeconds()
			c.Stays = []*tarnv1.MemberStay{{Member: c.GetShareId()}, {Member: "gone", Name: "gone", UntilSeconds: at}}
			if c.GetLabel().GetMemberName() != "" {
				c.Stays = []*tarnv1.MemberStay{{Member: c.GetShareId(), Name: "b"}, {Member: c.GetShareId(), Name: "a", FromSeconds: at}}
			}
		}
		items, _, err := s.plan(ask("data", 0))
		if err != nil || len(items) != 1 || !slices.Equal(items[0].GetMembersChangedSince(), want) {
			t.Errorf("changed at %d: %v, %v", changed, items, err)
		}
	}
}
