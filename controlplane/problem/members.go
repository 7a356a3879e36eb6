package problem

import (
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// checkUndecided adds a problem for a member that has kept the access of its group, although the member above it has another.
func (t *tally) checkUndecided(m *tarnv1.Share) {
	if m.GetExtraSpecs()[extraspec.InheritRulesKey] != extraspec.InheritUndecided {
		return
	}
	set := func(ref string) string { return "tarn share set " + ref + " -e " + extraspec.InheritRulesKey }
	t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_ACCESS_UNDECIDED, about: aboutShare(m), command: set(m.GetId()) + "=true"},
		"%s has the clients of its group, and not the access of %s above it. Run `%s=true` to give it that access, or `%[3]s=%s` to keep its clients.",
		t.shareText(m), t.View.Above(m).GetName(), set(t.shareRef(m)), extraspec.InheritGroup)
}
