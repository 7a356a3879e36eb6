package recovery_test

import (
	"slices"
	"testing"

	"tarn/controlplane/recovery"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestPlanNamesMembersThatChangedAfterItsMoment(t *testing.T) {
	s := newSite(t)
	s.disk, s.labelled, s.offsite = []dataset{{name: "data", states: []int{5}}, {name: "data/a", states: []int{5}}}, true, true
	for changed, want := range map[int][]string{4: nil, 6: {"data/a", "data/gone"}} {
		s.edit = func(c *tarnv1.StoredCopy) {
			at := hour(changed).GetSeconds()
			c.Label.ExtraSpecs = map[string]string{"tarn:one_instant": "true"}
			c.Stays = []*tarnv1.MemberStay{{Member: c.GetShareId()}, {Member: "gone", Name: "gone", UntilSeconds: at}}
			if c.GetLabel().GetMemberName() != "" {
				c.Stays = []*tarnv1.MemberStay{{Member: c.GetShareId(), Name: "b"}, {Member: c.GetShareId(), Name: "a", FromSeconds: at}}
			}
		}
		items, _, err := s.plan(ask("data", 0))
		if err != nil || len(items) != 1 || !slices.Equal(items[0].GetMembersChangedSince(), want) {
			t.Fatalf("changed at %d: %v, %v", changed, items, err)
		}
		verdict := recovery.Verdict(&tarnv1.Recovery{Shares: []*tarnv1.RecoveredShare{items[0].RecoveredShare}})
		if complete := verdict == tarnv1.RecoveryVerdict_RECOVERY_VERDICT_COMPLETE; complete != (want == nil) {
			t.Errorf("changed at %d: the verdict is %v", changed, verdict)
		}
		if items, _, err = s.plan(ask("data", 5)); err != nil || len(items) != 1 || len(items[0].GetMembersChangedSince()) > 0 {
			t.Errorf("changed at %d, and recovered as of 5: %v, %v", changed, items, err)
		}
	}
}
