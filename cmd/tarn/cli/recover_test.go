package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// The plan is printed with --yes and --dry-run, too, which ask no question.
func TestPlanOfARecoverySaysWhatTheFormerHostWouldDo(t *testing.T) {
	for kind, warns := range map[tarnv1.RecoveryKind]bool{
		tarnv1.RecoveryKind_RECOVERY_KIND_LOST:  true,
		tarnv1.RecoveryKind_RECOVERY_KIND_FOUND: true,
		tarnv1.RecoveryKind_RECOVERY_KIND_NEW:   false,
	} {
		share := &tarnv1.RecoveredShare{Name: "home", Kind: kind}
		if kind == tarnv1.RecoveryKind_RECOVERY_KIND_LOST {
			share.GivenUp = []string{"s2#tank"}
		}
		var out strings.Builder
		printRecovery(&out, &tarnv1.RecoverSharesRequest{}, &tarnv1.Recovery{Shares: []*tarnv1.RecoveredShare{share}})
		for _, fact := range []string{"stay off", "boots and reaches a former control plane", "answer at the service addresses"} {
			if strings.Contains(out.String(), fact) != warns {
				t.Errorf("%v: %q in:\n%s", kind, fact, &out)
			}
		}
		if strings.Contains(out.String(), "never served") {
			t.Errorf("%v promises too much:\n%s", kind, &out)
		}
	}
}
