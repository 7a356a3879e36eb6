package recovery

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestVerdict(t *testing.T) {
	back := []*tarnv1.RecoveredShare{{Name: "home"}}
	lost := &tarnv1.LeftCopy{Name: "db", Reason: tarnv1.LeftReason_LEFT_REASON_NO_COPY}
	older := &tarnv1.LeftCopy{Name: "db", Reason: tarnv1.LeftReason_LEFT_REASON_OLDER}
	for want, plans := range map[tarnv1.RecoveryVerdict][]*tarnv1.Recovery{
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_COMPLETE: {{Shares: back}, {Shares: back, Left: []*tarnv1.LeftCopy{older}}},
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_OBSTACLE: {{Shares: []*tarnv1.RecoveredShare{back[0], {Obstacle: "no room"}}}},
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_MISSING:  {{Shares: back, Left: []*tarnv1.LeftCopy{{Missing: true}}}},
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_ELSEWHERE: {
			{Shares: back, Left: []*tarnv1.LeftCopy{lost, older}},
			{Left: []*tarnv1.LeftCopy{lost}, AbsentPools: []string{"usb"}},
		},
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_NOTHING:    {{Left: []*tarnv1.LeftCopy{lost}}},
		tarnv1.RecoveryVerdict_RECOVERY_VERDICT_UNLABELLED: {{Shares: back, Left: []*tarnv1.LeftCopy{{Reason: tarnv1.LeftReason_LEFT_REASON_UNLABELLED}}}},
	} {
		for _, plan := range plans {
			if got := Verdict(plan); got != want {
				t.Errorf("%v is %v, want %v", plan, got, want)
			}
		}
	}
}
