package problem

import (
	"fmt"
	"strings"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// namedDecisions is how many decisions of a discarded log its problem names.
const namedDecisions = 5

// checkDiscardedLogs adds a problem for each log that was discarded after two takeovers, until its message is deleted.
func (t *tally) checkDiscardedLogs() {
	for m := range t.View.DiscardedLogs() {
		d := m.GetDiscarded()
		others := "nothing"
		if all := d.GetOtherDecisions(); len(all) > namedDecisions {
			others = strings.Join(all[:namedDecisions], ". ") + ". And more"
		} else if len(all) > 0 {
			others = strings.Join(all, ". ")
		}
		repeated := ""
		if n := len(d.GetRepeatedDecisions()); n > 0 {
			repeated = fmt.Sprintf(" tarn has repeated %s, such as denials.", display.Plural(n, "decision"))
		}
		t.addProblem(finding{
			kind: tarnv1.ProblemKind_PROBLEM_KIND_DECISIONS_DISCARDED, about: t.aboutCluster(), since: m.GetCreatedAt(),
			command: "tarn message show " + m.GetId(),
		}, "both servers took over, and what %s decided alone was discarded.%s Not repeated: %s. "+
			"Run `tarn message show %s` to see all, repeat what you still want, and then run `tarn message delete %[4]s`.",
			d.GetServer(), repeated, others, m.GetId())
	}
}
