package problem

import (
	"cmp"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// prunedFor is how long a tool counts as still pruning after its last trace. Some run only once a day.
const prunedFor = 25 * time.Hour

// checkPruned adds a problem for each share or group whose snapshots another tool destroys.
func (t *tally) checkPruned() {
	slices.SortFunc(t.pruned, func(a, b *tarnv1.DivergentCopy) int {
		return a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime())
	})
	told := map[string]bool{}
	for _, c := range t.pruned {
		member, _ := t.View.Share(c.GetShareId())
		s, exists := t.View.Share(cmp.Or(member.GetGroupId(), c.GetShareId()))
		if !exists || told[s.GetId()] {
			continue
		}
		told[s.GetId()] = true
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SNAPSHOTS_PRUNED, about: aboutShare(s), command: "tarn runbook pruned snapshots"}
		t.addProblem(f, "another program destroys tarn's snapshots of %s: a copy had to go on from an earlier state, and keeps the later ones as history. See `%s`.",
			t.shareText(s), f.command)
	}
}
