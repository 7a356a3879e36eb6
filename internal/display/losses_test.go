package display

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestLossOfAGroupHasALineForEachMember(t *testing.T) {
	part := func(member string, guid uint64) *tarnv1.Loss {
		return &tarnv1.Loss{Report: &tarnv1.LossReport{Member: member}, DivergentCopy: &tarnv1.DivergentCopy{Guid: guid}}
	}
	group := part("ann", 1)
	group.Members = []*tarnv1.Loss{part("ann", 2), part("bob", 3)}
	lines := strings.Split(Loss(group), "\n")
	for i, want := range [][2]string{{"root", "show 1"}, {"ann", "show 2"}, {"bob", "show 3"}} {
		if len(lines) != 4 || !strings.Contains(lines[i+1], want[0]) || !strings.HasSuffix(lines[i+1], want[1]) {
			t.Errorf("no line with %q in %q", want, lines)
		}
	}
}
